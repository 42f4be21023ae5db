package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"
)

const configMaps = "/api/v1/namespaces/kube-public/configmaps"

// apiServer sends what a controller does, with one HTTP/2 connection for the Leases and one for the load.
type apiServer struct {
	url, token   string
	leases, load *http.Client
}

func connectToAPIServer(url, tokens string) *apiServer {
	line, err := os.ReadFile(tokens)
	check("reading the token", err)
	token, _, _ := strings.Cut(string(line), ",")
	client := func() *http.Client {
		// The server is on this machine, and signs its own certificate.
		config := &tls.Config{InsecureSkipVerify: true}
		return &http.Client{Transport: &http.Transport{TLSClientConfig: config, ForceAttemptHTTP2: true}}
	}
	return &apiServer{url: url, token: token, leases: client(), load: client()}
}

func (s *apiServer) renew(ctx context.Context, lease int) error {
	path := fmt.Sprintf("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/node-%d?fieldManager=bench", lease)
	now := time.Now().UTC().Format("2006-01-02T15:04:05.000000Z")
	object := fmt.Sprintf(`{"apiVersion":"coordination.k8s.io/v1","kind":"Lease","metadata":{"name":"node-%d"},"spec":{"renewTime":%q}}`, lease, now)
	return s.send(ctx, s.leases, http.MethodPatch, path, "application/apply-patch+yaml", object)
}

func (s *apiServer) write(ctx context.Context, _ int, object int64, value string) error {
	body := fmt.Sprintf(`{"metadata":{"name":"report-%d","labels":{"report":""}},"data":{"text":"%s"}}`, object, value)
	return s.send(ctx, s.load, http.MethodPost, configMaps, "application/json", body)
}

func (s *apiServer) deleteAll(ctx context.Context) error {
	return s.send(ctx, s.load, http.MethodDelete, configMaps+"?labelSelector=report", "application/json", "")
}

func (s *apiServer) send(ctx context.Context, client *http.Client, method, path, contentType, body string) error {
	request, err := http.NewRequestWithContext(ctx, method, s.url+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+s.token)
	request.Header.Set("Content-Type", contentType)
	request.Header.Set("Accept", "application/vnd.kubernetes.protobuf")
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode < http.StatusMultipleChoices {
		_, err = io.Copy(io.Discard, response.Body)
		return err
	}
	text, _ := io.ReadAll(response.Body)
	return fmt.Errorf("%s: %q", response.Status, text)
}
