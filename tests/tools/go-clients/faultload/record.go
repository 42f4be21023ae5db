package main

import "time"

// record is read by tests/faults/src/record.rs, which describes the fields.
type record struct {
	Began    float64            `json:"began"`
	Ended    float64            `json:"ended"`
	Calls    []call             `json:"calls"`
	Watches  []*watch           `json:"watches"`
	Sessions []*session         `json:"sessions"`
	Terms    map[uint64]float64 `json:"terms"`
	Members  []*outcome         `json:"members"`
}

type call struct {
	Key      string  `json:"key,omitempty"`
	Start    float64 `json:"start"`
	End      float64 `json:"end"`
	Error    string  `json:"error,omitempty"`
	Revision int64   `json:"revision"`
	Known    int64   `json:"known"`
}

type watch struct {
	Member int     `json:"member"`
	Events []event `json:"events,omitempty"`
}

type event struct {
	Revision int64   `json:"revision"`
	At       float64 `json:"at"`
}

type session struct {
	Member    int  `json:"member"`
	HasEnded  bool `json:"has_ended"`
	IsRevoked bool `json:"is_revoked"`
	lease     int64
}

type outcome struct {
	StreamEnds []float64      `json:"stream_ends,omitempty"`
	IsRemoved  bool           `json:"is_removed"`
	Returned   *float64       `json:"returned"`
	Keys       map[string]key `json:"keys"`
}

type key struct {
	Revision int64 `json:"revision"`
	Version  int64 `json:"version"`
}

var started = time.Now()

// now returns the seconds since the start of this program.
func now() float64 {
	return time.Since(started).Seconds()
}
