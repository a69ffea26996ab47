package main

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"
)

// The Kubernetes test gitops gives the same command the objects of a real API server and operator.
func TestVerdicts(t *testing.T) {
	for _, row := range []struct {
		name     string
		observed int
		isTrue   string
		expected string
	}{
		{"an earlier spec was ready", 1, "Ready", "InProgress Progressing"},
		{"an earlier spec has failed", 1, "Stalled Degraded", "InProgress Progressing"},
		{"forming", 2, "Reconciling", "InProgress Progressing"},
		{"a pod waits for a host", 2, "Reconciling Degraded", "InProgress Progressing"},
		{"the last pod waits for a host", 2, "Degraded Unschedulable", "InProgress Progressing"},
		{"a pod restarts", 2, "", "InProgress Progressing"},
		{"access rules spread", 2, "Ready Reconciling", "InProgress Progressing"},
		{"ready", 2, "Ready", "Current Healthy"},
		{"an executor fails", 2, "Ready Degraded", "Current Degraded"},
		{"a rollout has stopped", 2, "Stalled Degraded", "Failed Degraded"},
		{"volumes cannot grow", 2, "Ready Stalled Degraded", "Failed Degraded"},
		{"paused", 2, "Ready ReconciliationPaused", "Current Healthy"},
		{"paused with a fault", 2, "Ready Degraded ReconciliationPaused", "Current Degraded"},
		{"paused before it is ready", 2, "ReconciliationPaused", "InProgress Degraded"},
		{"paused in its hibernation", 2, "Hibernated ReconciliationPaused", "InProgress Healthy"},
		{"hibernated", 2, "Hibernated", "InProgress Healthy"},
		{"a consumer is ready", 2, "RaftConsumer Ready", "Current Healthy"},
		{"the endpoint of a consumer is down", 2, "RaftConsumer Ready Degraded", "Current Healthy"},
		{"a consumer cannot reach its cluster", 2, "RaftConsumer Reconciling Degraded", "InProgress Progressing"},
		{"a consumer lacks its rule", 2, "RaftConsumer Stalled Degraded", "Failed Degraded"},
	} {
		var conditions []map[string]string
		for _, kind := range []string{"Ready", "Degraded", "Hibernated", "ReconciliationPaused", "Reconciling", "Stalled"} {
			status := "False"
			if slices.Contains(strings.Fields(row.isTrue), kind) {
				status = "True"
			}
			condition := map[string]string{"type": kind, "status": status, "message": "message"}
			if kind == "Degraded" && strings.Contains(row.isTrue, "Unschedulable") {
				condition["reason"] = "Unschedulable"
			}
			conditions = append(conditions, condition)
		}
		kind := "RaftCluster"
		if strings.Contains(row.isTrue, "RaftConsumer") {
			kind = "RaftConsumer"
		}
		object, err := json.Marshal(map[string]any{
			"apiVersion": "raftlog.io/v1alpha1",
			"kind":       kind,
			"metadata":   map[string]any{"generation": 2},
			"status":     map[string]any{"observedGeneration": row.observed, "conditions": conditions},
		})
		if err != nil {
			t.Fatal(err)
		}
		verdicts, err := judge(bytes.NewReader(object), "../../../deploy/argocd/health.lua")
		if err != nil || verdicts != row.expected {
			t.Errorf("%s: %q, %v; expected %q", row.name, verdicts, err, row.expected)
		}
	}
}
