package fault

import (
	"context"

	"kvorum/tests/etcd/robustness/cluster"
)

func kill(t *Target, ctx context.Context, member *cluster.Member) error {
	member.Kill()
	if err := t.holdOutage(ctx); err != nil {
		return err
	}
	return member.Start()
}

func killAll(t *Target, _ context.Context) error {
	// Freezing them first leaves no time for an election between two kills.
	for _, member := range t.Members {
		member.Pause()
	}
	for _, member := range t.Members {
		member.Kill()
	}
	for _, member := range t.Members {
		if err := member.Start(); err != nil {
			return err
		}
	}
	return nil
}

func stop(t *Target, ctx context.Context, member *cluster.Member) error {
	if err := member.Stop(); err != nil {
		return err
	}
	if err := t.holdOutage(ctx); err != nil {
		return err
	}
	return member.Start()
}

func pause(t *Target, ctx context.Context, member *cluster.Member) error {
	member.Pause()
	defer member.Resume()
	return t.holdOutage(ctx)
}

// swapVersions restarts the members one by one, each with the version that it did not run.
func swapVersions(t *Target, ctx context.Context) error {
	for _, member := range t.Members {
		if err := member.Stop(); err != nil {
			return err
		}
		if member.Program == t.Program {
			member.Program = t.Release
		} else {
			member.Program = t.Program
		}
		if err := member.Start(); err != nil {
			return err
		}
		if err := member.AwaitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}
