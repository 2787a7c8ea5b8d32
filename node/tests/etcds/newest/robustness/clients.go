package main

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.uber.org/zap"
)

const (
	user, role, password = "tester", "writer", "secret"
	retryDelay           = 50 * time.Millisecond
)

// dial logs in with this name, if the round has users.
func dial(ctx context.Context, urls []string, name string) (*clientv3.Client, error) {
	config := clientv3.Config{Context: ctx, Endpoints: urls, Logger: zap.NewNop()}
	if *hasUsers && name != "" {
		config.Username, config.Password = name, password
	}
	if *caFile != "" {
		files := transport.TLSInfo{TrustedCAFile: *caFile, CertFile: *certFile, KeyFile: *keyFile}
		var err error
		if config.TLS, err = files.ClientConfig(); err != nil {
			return nil, err
		}
	}
	return clientv3.New(config)
}

// connect returns a client whose calls become part of the history.
func (r *round) connect(
	ctx context.Context, name string, urls ...string,
) (*client.RecordingClient, error) {
	configured, err := dial(ctx, urls, name)
	if err != nil {
		return nil, err
	}
	configured.KV = pacedKV{configured.KV, &r.watchedRevision, &r.compactions}
	return r.record(configured)
}

// record adds a sequential caller of a client to the history.
func (r *round) record(configured *clientv3.Client) (*client.RecordingClient, error) {
	recording, err := r.clients.NewClient(configured.Endpoints())
	if err != nil {
		return nil, err
	}
	// The constructor accepts neither certificates nor a password, so replace the client that it
	// has created. The type assertion panics if a later release changes the private field.
	field := reflect.ValueOf(recording).Elem().FieldByName("client")
	inner := reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Interface()
	slot := inner.(**clientv3.Client)
	(*slot).Close()
	*slot = configured
	return recording, nil
}

// pacedKV delays some calls. It changes no request, response or retry.
type pacedKV struct {
	clientv3.KV
	watchedRevision, compactions *atomic.Int64
}

// Get backs off after an error, because etcd's traffic repeats a failed read in a busy loop.
func (kv pacedKV) Get(
	ctx context.Context, key string, options ...clientv3.OpOption,
) (*clientv3.GetResponse, error) {
	response, err := kv.KV.Get(ctx, key, options...)
	if err != nil {
		time.Sleep(retryDelay)
	}
	return response, err
}

// Compact waits for a watch of all keys, which is the only record of the revisions to be removed.
func (kv pacedKV) Compact(
	ctx context.Context, revision int64, options ...clientv3.CompactOption,
) (*clientv3.CompactResponse, error) {
	if err := waitFor(ctx, kv.watchedRevision, revision); err != nil {
		return nil, err
	}
	response, err := kv.KV.Compact(ctx, revision, options...)
	if err == nil {
		kv.compactions.Add(1)
	}
	return response, err
}

// enableAuth creates a user other than root, for whom the server must check permissions.
func enableAuth(ctx context.Context, urls []string) error {
	c, err := dial(ctx, urls, "")
	if err != nil {
		return err
	}
	defer c.Close()
	readWrite := clientv3.PermissionType(clientv3.PermReadWrite)
	return errors.Join(
		errorOf(c.UserAdd(ctx, "root", password)),
		errorOf(c.UserGrantRole(ctx, "root", "root")),
		errorOf(c.UserAdd(ctx, user, password)),
		errorOf(c.RoleAdd(ctx, role)),
		errorOf(c.RoleGrantPermission(ctx, role, "\x00", "\x00", readWrite)),
		errorOf(c.UserGrantRole(ctx, user, role)),
		errorOf(c.AuthEnable(ctx)),
	)
}

func errorOf[T any](_ T, err error) error { return err }

// retry returns the last error if no attempt succeeds before the context ends.
func retry(ctx context.Context, attempt func() error) error {
	for {
		if err := attempt(); err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(retryDelay)
	}
}

func waitFor(ctx context.Context, counter *atomic.Int64, target int64) error {
	return retry(ctx, func() error {
		if value := counter.Load(); value < target {
			return fmt.Errorf("timed out at %d of %d", value, target)
		}
		return nil
	})
}
