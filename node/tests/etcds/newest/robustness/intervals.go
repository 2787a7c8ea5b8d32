package main

import (
	"maps"
	"slices"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// narrowIntervals moves the start of each call after the starts of all calls with lower revisions.
//
// The search tries calls in the order of their starts, and backtracks exponentially if a stall has
// made many of them concurrent. The result stays the same: a shorter interval allows no new
// linearization, and every valid linearization is ordered by revision.
func (order writeOrder) narrowIntervals(reports []report.ClientReport) {
	byRevision := map[int64][]*porcupine.Operation{}
	for _, client := range reports {
		for n, call := range client.KeyValue {
			if revision := order.revisionOf(call); revision > 0 {
				byRevision[revision] = append(byRevision[revision], &client.KeyValue[n])
			}
		}
	}
	var latestStart int64
	for _, revision := range slices.Sorted(maps.Keys(byRevision)) {
		earliest := latestStart + 1
		for _, call := range byRevision[revision] {
			if call.Output.(model.MaybeEtcdResponse).Error != "" {
				// A failed write may take effect after its call has returned.
				call.Call, call.Return = max(call.Call, earliest), max(call.Return, earliest+1)
			} else if earliest < call.Return {
				call.Call = max(call.Call, earliest)
				latestStart = max(latestStart, call.Call)
			}
		}
	}
}

// revisionOf returns the revision of a response or of a failed call's put, or at most 0.
func (order writeOrder) revisionOf(call porcupine.Operation) int64 {
	request, response := call.Input.(model.EtcdRequest), call.Output.(model.MaybeEtcdResponse)
	if response.Error != "" && request.Type == model.Txn {
		events := possibleEvents(request.Txn, response)
		if n := slices.IndexFunc(events, isPut); n >= 0 {
			has := func(watched []model.Event) bool { return slices.Contains(watched, events[n]) }
			return int64(slices.IndexFunc(order, has))
		}
	}
	return response.Revision
}
