// Package cluster runs the members of one cluster as processes, and controls the network between them.
//
// It uses only flags, requests and metrics that kvorum has in common with etcd, unless the options ask for an observer
// or a witness. Its ports are fixed, so a cluster needs a network namespace to itself.
package cluster

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// Options describes a cluster at its start.
type Options struct {
	// Folder receives the members' data directories and logs.
	Folder string
	// Programs has the server program of each voter.
	Programs    []string
	HasObserver bool
	HasWitness  bool
	HasPeerTLS  bool
	// Flags are passed to every member.
	Flags []string
	// OnCrash is called when a member exits without having been stopped, killed or removed.
	OnCrash func(error)
}

// Cluster is a set of members. One goroutine at a time may use it.
type Cluster struct {
	Members []*Member
	Network *Network

	options Options
	// created includes the members that have been removed.
	created []*Member
}

// New returns a cluster that has not started yet.
func New(options Options) *Cluster {
	return &Cluster{Network: newNetwork(), options: options}
}

// Start bootstraps the cluster. It returns when all members serve reads, and the witness, if any, has its vote.
func (c *Cluster) Start(ctx context.Context) error {
	if c.options.HasWitness {
		if err := os.Mkdir(c.witnessFolder(), 0o755); err != nil {
			return err
		}
	}
	for _, program := range c.options.Programs {
		member, err := c.NewMember(program)
		if err != nil {
			return err
		}
		c.Members = append(c.Members, member)
	}
	for _, member := range c.Members {
		member.bootstrapFlags = c.bootstrapFlags("new")
		if err := member.Start(); err != nil {
			return err
		}
	}
	if err := c.AwaitReady(ctx); err != nil {
		return err
	}
	if c.options.HasWitness {
		return c.Members[0].AwaitMetric(ctx, "kvorum_witness_has_vote")
	}
	if c.options.HasObserver {
		observer, err := c.NewMember(c.options.Programs[0])
		if err != nil {
			return err
		}
		observer.IsObserver = true
		return c.Add(ctx, observer)
	}
	return nil
}

// Close kills all members.
func (c *Cluster) Close() {
	for _, member := range c.created {
		member.Kill()
	}
}

// NewMember returns a member with a name and ports of its own, which is not part of the cluster yet.
func (c *Cluster) NewMember(program string) (*Member, error) {
	member, err := newMember(c, len(c.created), program)
	if err != nil {
		return nil, err
	}
	c.created = append(c.created, member)
	return member, nil
}

// Add adds a member with an empty data directory to the cluster, starts it, and waits until it serves reads.
func (c *Cluster) Add(ctx context.Context, member *Member) error {
	log.Printf("adding %s", member.Name)
	add := c.Members[0].Client.MemberAdd
	if member.IsObserver {
		add = c.Members[0].Client.MemberAddAsLearner
	}
	err := Retry(ctx, "add "+member.Name, func(ctx context.Context) error {
		_, err := add(ctx, []string{member.peerURL()})
		if errors.Is(err, rpctypes.ErrPeerURLExist) {
			return nil // An attempt that timed out has succeeded.
		}
		return err
	})
	if err != nil {
		return err
	}
	c.Members = append(c.Members, member)
	member.bootstrapFlags = c.bootstrapFlags("existing")
	if err := member.Start(); err != nil {
		return err
	}
	return member.AwaitReady(ctx)
}

// Remove removes a running member from the cluster, and ends its process.
func (c *Cluster) Remove(ctx context.Context, member *Member) error {
	log.Printf("removing %s", member.Name)
	id, err := member.ID(ctx)
	if err != nil {
		return err
	}
	c.Members = c.Others(member)
	member.process.isExitExpected.Store(true)
	defer member.Kill()
	return Retry(ctx, "remove "+member.Name, func(ctx context.Context) error {
		_, err := c.Members[0].Client.MemberRemove(ctx, id)
		if errors.Is(err, rpctypes.ErrMemberNotFound) {
			return nil // An attempt that timed out has succeeded.
		}
		return err
	})
}

// Others returns all members but the given ones.
func (c *Cluster) Others(excluded ...*Member) []*Member {
	return slices.DeleteFunc(slices.Clone(c.Members), func(member *Member) bool {
		return slices.Contains(excluded, member)
	})
}

// Endpoints returns a URL for the clients of each member.
func (c *Cluster) Endpoints() []string {
	var endpoints []string
	for _, member := range c.Members {
		endpoints = append(endpoints, member.endpoint)
	}
	return endpoints
}

func (c *Cluster) bootstrapFlags(state string) []string {
	var peers []string
	for _, member := range c.Members {
		peers = append(peers, fmt.Sprintf("%s=%s", member.Name, member.peerURL()))
	}
	return []string{"--initial-cluster=" + strings.Join(peers, ","), "--initial-cluster-state=" + state}
}

func (c *Cluster) commonFlags() []string {
	flags := slices.Clone(c.options.Flags)
	if c.options.HasPeerTLS {
		flags = append(flags, "--peer-auto-tls")
	}
	if c.options.HasWitness {
		flags = append(flags, "--witness-url=file://"+c.witnessFolder())
	}
	return flags
}

func (c *Cluster) witnessFolder() string {
	return filepath.Join(c.options.Folder, "witness")
}
