package main

import "time"

// record is read by tests/faults/src/record.rs, which describes the fields.
type record struct {
	Began          float64            `json:"began"`
	Ended          float64            `json:"ended"`
	Calls          []call             `json:"calls"`
	Watches        []*watch           `json:"watches"`
	Sessions       []*session         `json:"sessions"`
	Waits          []*wait            `json:"waits"`
	Holds          []hold             `json:"holds,omitempty"`
	HasCompacted   bool               `json:"has_compacted"`
	AbandonedLease *float64           `json:"abandoned_lease_s"`
	Terms          map[uint64]float64 `json:"terms"`
	Members        []*outcome         `json:"members"`
}

type call struct {
	Way      string  `json:"way"`
	Key      string  `json:"key,omitempty"`
	Start    float64 `json:"start"`
	End      float64 `json:"end"`
	Error    string  `json:"error,omitempty"`
	Revision int64   `json:"revision"`
	Known    int64   `json:"known"`
}

type watch struct {
	Way       string     `json:"way"`
	Error     string     `json:"error,omitempty"`
	Compacted [][2]int64 `json:"compacted,omitempty"`
	Member    int        `json:"member"`
	Events    []event    `json:"events,omitempty"`
}

type event struct {
	Revision int64   `json:"revision"`
	At       float64 `json:"at"`
}

type session struct {
	Way       string `json:"way"`
	Member    int    `json:"member"`
	HasEnded  bool   `json:"has_ended"`
	IsRevoked bool   `json:"is_revoked"`
	lease     int64
}

type wait struct {
	Way   string `json:"way"`
	Name  string `json:"name"`
	Error string `json:"error,omitempty"`
}

type hold struct {
	Lock  string  `json:"lock"`
	Start float64 `json:"start"`
	End   float64 `json:"end"`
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
