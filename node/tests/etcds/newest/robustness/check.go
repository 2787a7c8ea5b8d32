package main

import (
	"errors"
	"fmt"

	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
)

// A round with fewer reads or watch events than this has validated too little.
const observationsMin = 20

func check(reports []report.ClientReport, mix traffic.Traffic) (err error) {
	// etcd's validation panics on some impossible histories, which must be saved too.
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("the validation panicked: %v", cause)
		}
	}()
	order, err := watchedOrder(reports)
	if err != nil {
		return err
	}
	timeout, writesErr := validationTimeout, order.checkWrites(reports)
	if writesErr != nil {
		// The round has failed, and the search of an illegal history can take very long.
		timeout /= 20
	}
	config := validate.Config{ExpectRevisionUnique: mix.ExpectUniqueRevision()}
	resolved, undecided := order.resolveDeletes(reports)
	order.narrowIntervals(resolved)
	log := append(order.requests(), undecided...)
	result := validate.ValidateAndReturnVisualize(zap.NewExample(), config, resolved, log, timeout)
	if err := errors.Join(result.Error(), writesErr); err != nil {
		return err
	}
	// Error is also nil for a validation that was skipped.
	parts := []validate.Result{result.Linearization.Result, result.Watch, result.Serializable}
	for _, part := range parts {
		if part.Status != validate.Success {
			return fmt.Errorf("the validation is incomplete: %q", parts)
		}
	}
	if counts := count(reports); min(counts.reads, counts.events) < observationsMin {
		return fmt.Errorf("too little traffic: %v", counts)
	}
	return nil
}

// save writes each client's calls and watches in the format of etcd's reports.
func save(reports []report.ClientReport, mix traffic.Traffic) error {
	detail := &report.TrafficDetail{ExpectUniqueRevision: mix.ExpectUniqueRevision()}
	saved, err := report.NewTestReport(zap.NewNop(), *reportDir, nil, detail)
	if err != nil {
		return err
	}
	saved.SetClientReports(reports)
	return saved.SaveEtcdData()
}

// counts leaves out failed reads, and the events of the watches of all keys.
type counts struct{ reads, writes, failedWrites, events int }

func (c counts) String() string {
	const format = "%d reads, %d writes, %d failed writes, %d events"
	return fmt.Sprintf(format, c.reads, c.writes, c.failedWrites, c.events)
}

func count(reports []report.ClientReport) (c counts) {
	for request, response := range calls(reports) {
		switch isRead, hasFailed := request.IsRead(), response.Error != ""; {
		case isRead && !hasFailed:
			c.reads++
		case !hasFailed:
			c.writes++
		case !isRead:
			c.failedWrites++
		}
	}
	for _, client := range reports {
		if len(client.Watch) > 0 && client.Watch[0].Request.Key != "" {
			c.events += client.WatchEventCount()
		}
	}
	return c
}
