package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"kvorum/tests/etcd/robustness/fault"
	"kvorum/tests/etcd/robustness/history"
)

func TestNarrowingTheChoicesToThoseOfASeedRepeatsItsPlan(t *testing.T) {
	for seed := range uint64(300) {
		drawn, err := drawPlan(seed, options{})
		require.NoError(t, err)
		narrowed := options{shape: drawn.shape.name, fault: drawn.fault.Name, electionTimeout: drawn.timing.election}
		repeated, err := drawPlan(seed, narrowed)
		require.NoError(t, err)
		require.Equal(t, drawn.String(), repeated.String())
	}
}

func TestThreeHundredSeedsDrawEveryFault(t *testing.T) {
	drawnFaults := map[string]bool{}
	for seed := range uint64(300) {
		drawn, err := drawPlan(seed+1, options{})
		require.NoError(t, err)
		drawnFaults[drawn.fault.Name] = true
	}
	require.Len(t, drawnFaults, len(fault.All))
}

func TestAPlantedFaultPassesOnlyIfItsOwnCheckCatchesIt(t *testing.T) {
	planted := plan{mustFail: history.Watches}
	for _, missed := range []outcome{{}, {Error: "a crash"}, {Error: "a mismatch", FailedCheck: history.Hashes}} {
		_, hasPassed := judge(planted, missed)
		require.False(t, hasPassed)
	}
	_, hasPassed := judge(planted, outcome{Error: "a lost event", FailedCheck: history.Watches})
	require.True(t, hasPassed)
}
