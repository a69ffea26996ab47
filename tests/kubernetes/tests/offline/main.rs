//! Tests of the chart and the samples that need no Kubernetes cluster.

#![allow(clippy::unwrap_used)] // Also in the helpers of the tests.

mod generated;
mod printed;

test_support::main!();
