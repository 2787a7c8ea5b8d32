package main

import (
	"fmt"
	"iter"
	"maps"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// The revision of a new cluster's first write.
const firstRevision = 2

// writeOrder has the events of each revision, at that index. It replaces the WAL, from which
// etcd's own tests read the order of writes.
type writeOrder [][]model.Event

// watchedOrder merges the watches of all keys. Where they disagree, the watch validation fails.
func watchedOrder(reports []report.ClientReport) (writeOrder, error) {
	merged := map[int64][]model.Event{}
	for _, client := range reports {
		for _, watch := range client.Watch {
			if watch.Request.Key == "" {
				maps.Copy(merged, eventsByRevision(watch))
			}
		}
	}
	order := make(writeOrder, firstRevision+len(merged))
	for revision := firstRevision; revision < len(order); revision++ {
		if order[revision] = merged[int64(revision)]; order[revision] == nil {
			return nil, fmt.Errorf("no watch of all keys received revision %d", revision)
		}
	}
	return order, nil
}

func eventsByRevision(watch model.WatchOperation) map[int64][]model.Event {
	events := map[int64][]model.Event{}
	for _, response := range watch.Responses {
		for _, event := range response.Events {
			events[event.Revision] = append(events[event.Revision], event.Event)
		}
	}
	return events
}

func calls(reports []report.ClientReport) iter.Seq2[model.EtcdRequest, model.MaybeEtcdResponse] {
	return func(yield func(model.EtcdRequest, model.MaybeEtcdResponse) bool) {
		for _, client := range reports {
			for _, call := range client.KeyValue {
				if !yield(call.Input.(model.EtcdRequest), call.Output.(model.MaybeEtcdResponse)) {
					return
				}
			}
		}
	}
}

func eventOf(operation model.EtcdOperation) model.Event {
	if operation.Type == model.DeleteOperation {
		return model.Event{Type: operation.Type, Key: operation.Delete.Key}
	}
	return model.Event{Type: operation.Type, Key: operation.Put.Key, Value: operation.Put.Value}
}

func isPut(event model.Event) bool { return event.Type == model.PutOperation }

// possibleEvents returns what a transaction has written or, after an error, may have written.
func possibleEvents(txn *model.TxnRequest, response model.MaybeEtcdResponse) []model.Event {
	operations, isUnknown := txn.OperationsOnSuccess, response.Error != ""
	if isUnknown {
		operations = txn.AllOperations()
	} else if response.Txn.Failure {
		operations = txn.OperationsOnFailure
	}
	var events []model.Event
	for n, operation := range operations {
		event := eventOf(operation)
		isDelete := event.Type == model.DeleteOperation
		if isPut(event) || isDelete && (isUnknown || response.Txn.Results[n].Deleted > 0) {
			events = append(events, event)
		}
	}
	return events
}

// checkWrites compares the order with the calls, so that watches are not only validated against
// themselves. It also names a repeated put, for which the model would only report "illegal".
func (order writeOrder) checkWrites(reports []report.ClientReport) error {
	allowed := map[model.Event]int{}
	for request, response := range calls(reports) {
		// etcd's model takes every error for an unknown outcome, but this one is a rejection.
		if request.Type != model.Txn || response.Error == rpctypes.ErrNoLeader.Error() {
			continue
		}
		events, revision := possibleEvents(request.Txn, response), int(response.Revision)
		for _, event := range events {
			allowed[event]++
		}
		hasWritten := response.Error == "" && len(events) > 0
		if hasWritten && (revision >= len(order) || !slices.Equal(events, order[revision])) {
			return fmt.Errorf("revision %d is not the acknowledged write %v", revision, events)
		}
	}
	applied := map[model.Event][]int{}
	for revision, events := range order {
		for _, event := range events {
			applied[event] = append(applied[event], revision)
			if isPut(event) && len(applied[event]) > allowed[event] {
				return fmt.Errorf("put %s=%s took effect at revisions %v; the responses allow %d",
					event.Key, event.Value.Value, applied[event], allowed[event])
			}
		}
	}
	return nil
}

// requests returns a log that reproduces the events.
//
// etcd's validation attributes a delete in the log to the call that deletes this key. But a
// revision without a put may also come from a revoked lease. Such a revision is therefore logged as
// the revocation of a lease of its own, which is attributed to no call.
func (order writeOrder) requests() []model.EtcdRequest {
	var reversed []model.EtcdRequest
	// The lease for the preceding put of each key.
	leases := map[string]int64{}
	for index, events := range slices.Backward(order[firstRevision:]) {
		if !slices.ContainsFunc(events, isPut) {
			revoke := &model.LeaseRevokeRequest{LeaseID: int64(firstRevision + index)}
			for _, event := range events {
				leases[event.Key] = revoke.LeaseID
			}
			request := model.EtcdRequest{Type: model.LeaseRevoke, LeaseRevoke: revoke}
			reversed = append(reversed, request)
			continue
		}
		txn := &model.TxnRequest{}
		reversed = append(reversed, model.EtcdRequest{Type: model.Txn, Txn: txn})
		for _, event := range events {
			lease := leases[event.Key]
			delete(leases, event.Key)
			txn.OperationsOnSuccess = append(txn.OperationsOnSuccess, operationOf(event, lease))
			if lease != 0 {
				grant := &model.LeaseGrantRequest{LeaseID: lease}
				request := model.EtcdRequest{Type: model.LeaseGrant, LeaseGrant: grant}
				reversed = append(reversed, request)
			}
		}
	}
	slices.Reverse(reversed)
	return reversed
}

func operationOf(event model.Event, lease int64) model.EtcdOperation {
	if !isPut(event) {
		return model.EtcdOperation{Type: event.Type, Delete: model.DeleteOptions{Key: event.Key}}
	}
	put := model.PutOptions{Key: event.Key, Value: event.Value, LeaseID: lease}
	return model.EtcdOperation{Type: event.Type, Put: put}
}

// resolveDeletes removes the failed deletes that cannot have caused an event, because each would
// double the linearizability search. It returns the other failed deletes for the end of the log,
// where they may take effect at any time, including after all other calls.
//
// etcd's validation discards failed puts and compactions that are not in the log. That is safe for
// a compaction too: it only makes reads fail, and failed reads are not validated.
func (order writeOrder) resolveDeletes(
	reports []report.ClientReport,
) (resolved []report.ClientReport, undecided []model.EtcdRequest) {
	unclaimed := slices.Clone(order)
	for request, response := range calls(reports) {
		isInOrder := response.Error == "" && int(response.Revision) < len(order)
		if isInOrder && request.Type == model.Txn && possibleEvents(request.Txn, response) != nil {
			unclaimed[response.Revision] = nil
		}
	}
	for _, client := range reports {
		all := client.KeyValue
		client.KeyValue = nil
		for _, call := range all {
			request := call.Input.(model.EtcdRequest)
			response := call.Output.(model.MaybeEtcdResponse)
			if events := failedDelete(request, response); events != nil {
				matches := func(watched []model.Event) bool { return slices.Equal(watched, events) }
				if !slices.ContainsFunc(unclaimed, matches) {
					continue
				}
				undecided = append(undecided, request)
			}
			client.KeyValue = append(client.KeyValue, call)
		}
		resolved = append(resolved, client)
	}
	return resolved, undecided
}

// failedDelete returns the possible event of a failed call that only deletes one key, or nil.
func failedDelete(request model.EtcdRequest, response model.MaybeEtcdResponse) []model.Event {
	if response.Error != "" && request.Type == model.Txn {
		if events := possibleEvents(request.Txn, response); len(events) == 1 && !isPut(events[0]) {
			return events
		}
	}
	return nil
}
