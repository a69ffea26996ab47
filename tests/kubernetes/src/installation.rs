//! Installs the operator by its chart into a separate namespace, which enforces restricted Pod Security.

use std::thread;

use serde_json::Value;

use crate::command::{run, try_run, try_run_with};
use crate::requirements::{self, ImagesUnderTest, PREVIOUS_COMMIT};
use crate::sharing::{CRD_FILE, CRD_NAME, KubeClusterPermit, unique_namespace};

/// The name of the Helm release.
pub const RELEASE: &str = "raft-operator";
/// Selects the operator's pods.
pub const OPERATOR: &str = "app.kubernetes.io/name=raft-operator,app.kubernetes.io/component=operator";

/// An installed operator, which only manages its own namespace. All of it is removed when this is dropped.
#[derive(Debug)]
pub struct OperatorInstallation {
    namespace: String,
    images: ImagesUnderTest,
    owns_crd: bool,
    // The permit to use the cluster, which is released last. A neighbour namespace has none.
    _permit: Option<KubeClusterPermit>,
}

impl OperatorInstallation {
    /// Installs the operator while other tests run, and waits until it is ready.
    ///
    /// # Panics
    /// When the installation fails.
    pub fn new(test: &str, images: &ImagesUnderTest) -> Self {
        Self::install(test, images, KubeClusterPermit::shared())
    }

    /// Installs the operator while no other test runs, for tests that break or cordon Kubernetes nodes, depend on timing, or
    /// change the CRD.
    ///
    /// # Panics
    /// When the installation fails.
    pub fn exclusive(test: &str, images: &ImagesUnderTest) -> Self {
        Self::install(test, images, KubeClusterPermit::exclusive())
    }

    /// Installs the operator by a `helm install` that a shell runs, with the namespace and the values that every test needs.
    ///
    /// # Panics
    /// When the command fails.
    pub fn by_command(test: &str, images: &ImagesUnderTest, command: &str) -> Self {
        let installation = Self::prepare(test, images, KubeClusterPermit::shared());
        let script = format!("{command} \"$@\"");
        installation.run_helm("bash", &["-c", &script, "bash"], &[]);
        installation
    }

    /// Installs the chart and the images of the previous release, while no other test runs. [`OperatorInstallation::set`] upgrades it.
    ///
    /// # Panics
    /// When the checkout lacks its commit, or the installation fails.
    pub fn of_previous_release(test: &str, images: &ImagesUnderTest) -> Self {
        requirements::previous_release(images);
        let installation = Self::prepare(test, images, KubeClusterPermit::exclusive());
        installation.set_previous_release(&[]);
        installation
    }

    /// Like [`OperatorInstallation::set`], with the chart and the images of the previous release.
    ///
    /// # Panics
    /// When the checkout lacks its commit, or helm fails.
    pub fn set_previous_release(&self, values: &[&str]) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let chart = directory.path().join("chart.tgz").display().to_string();
        run(
            "git",
            &[
                "archive",
                "--output",
                &chart,
                &format!("{PREVIOUS_COMMIT}:charts"),
            ],
        );
        let of_images = requirements::previous_release(&self.images).values();
        self.run_helm(
            "helm",
            &["upgrade", RELEASE, &chart, "--install", "--wait"],
            &[&[of_images.as_str()], values].concat(),
        );
    }

    /// Creates a second namespace for the same test, which drops it first. It has no operator before [`OperatorInstallation::set`].
    #[must_use]
    pub fn neighbour(&self, name: &str) -> Self {
        Self::prepare(name, &self.images, None)
    }

    fn install(test: &str, images: &ImagesUnderTest, share: KubeClusterPermit) -> Self {
        let installation = Self::prepare(test, images, share);
        installation.set(&[]);
        installation
    }

    /// Creates the namespace.
    fn prepare(test: &str, images: &ImagesUnderTest, share: impl Into<Option<KubeClusterPermit>>) -> Self {
        let namespace = unique_namespace(test);
        run("kubectl", &["create", "namespace", &namespace]);
        // From here on, the namespace is removed in any case.
        let installation = Self {
            namespace,
            images: images.clone(),
            // A CRD that existed before is not removed.
            owns_crd: try_run("kubectl", &["get", "customresourcedefinition", CRD_NAME]).is_err(),
            _permit: share.into(),
        };
        let restricted = "pod-security.kubernetes.io/enforce=restricted";
        run(
            "kubectl",
            &["label", "namespace", &installation.namespace, restricted],
        );
        installation
    }

    /// Installs or upgrades the chart, with these values in addition to those that every test needs.
    ///
    /// # Panics
    /// When helm fails.
    pub fn set(&self, values: &[&str]) {
        // From its package, as users get it.
        let directory = tempfile::tempdir().expect("a temporary directory");
        let destination = directory.path().display().to_string();
        run(
            "helm",
            &["package", "charts/raft-operator", "--destination", &destination],
        );
        let chart = format!("{destination}/raft-operator-{}.tgz", env!("CARGO_PKG_VERSION"));
        let arguments = [
            "upgrade",
            RELEASE,
            &chart,
            "--install",
            "--wait",
            "--timeout",
            "2m",
        ];
        self.run_helm("helm", &arguments, values);
    }

    /// Runs a command of Helm for this namespace and the images under test.
    fn run_helm(&self, binary: &str, arguments: &[&str], values: &[&str]) {
        let images = &self.images;
        let namespace = &self.namespace;
        let (repository, tag) = images.operator.rsplit_once(':').unwrap_or((&images.operator, ""));
        let own = [
            format!("image.repository={repository}"),
            format!("image.tag={tag}"),
            format!("defaultImages.node={}", images.node),
            format!("defaultImages.replicator={}", images.replicator),
            format!("watchNamespaces={{{namespace}}}"),
            format!("crds.install={}", self.owns_crd),
            "crds.keep=false".to_owned(),
        ];
        let mut arguments = [arguments, &["--namespace", namespace]].concat();
        for value in own.iter().map(String::as_str).chain(values.iter().copied()) {
            arguments.extend(["--set", value]);
        }
        run(binary, &arguments);
    }

    /// The images under test.
    pub fn images(&self) -> &ImagesUnderTest {
        &self.images
    }

    /// Whether this installation created the CRD of RaftClusters, so that the test may change it.
    pub fn owns_crd(&self) -> bool {
        self.owns_crd
    }

    /// The namespace of the operator and of its RaftClusters.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Runs `kubectl` in the namespace, and returns its stdout.
    ///
    /// # Panics
    /// When it fails, with all its output.
    pub fn kubectl(&self, arguments: &[&str]) -> String {
        self.try_kubectl(arguments).unwrap_or_else(|why| panic!("{why}"))
    }

    /// Like [`OperatorInstallation::kubectl`], but returns all output if it fails.
    pub fn try_kubectl(&self, arguments: &[&str]) -> Result<String, String> {
        let mut all = vec!["--namespace", self.namespace.as_str()];
        all.extend(arguments);
        try_run("kubectl", &all)
    }

    /// Applies a manifest, as `kubectl apply` does.
    pub fn apply(&self, manifest: &Value) -> Result<String, String> {
        let namespace = self.namespace.as_str();
        let arguments = ["--namespace", namespace, "apply", "--filename", "-"];
        try_run_with("kubectl", &arguments, &manifest.to_string())
    }

    /// Returns an object in the namespace.
    pub fn object(&self, kind: &str, name: &str) -> Result<Value, String> {
        let text = self.try_kubectl(&["get", kind, name, "--output", "json"])?;
        serde_json::from_str(&text).map_err(|error| format!("{kind} {name}: {error}"))
    }

    /// Returns the objects in the namespace that match a selector.
    pub fn objects(&self, kind: &str, selector: &str) -> Result<Vec<Value>, String> {
        let text = self.try_kubectl(&["get", kind, "--selector", selector, "--output", "json"])?;
        let list: Value = serde_json::from_str(&text).map_err(|error| format!("{kind}: {error}"))?;
        Ok(list["items"].as_array().cloned().unwrap_or_default())
    }

    /// Prints the state of the namespace, to find the cause of a failure.
    fn print_state(&self) {
        for arguments in [
            &["get", "raft,all,persistentvolumeclaims", "--output", "wide"][..],
            &["describe", "raft"],
            &["get", "events", "--sort-by", ".metadata.creationTimestamp"],
            &["logs", "deployment/raft-operator", "--tail", "100"],
        ] {
            let said = self.try_kubectl(arguments).unwrap_or_else(|why| why);
            println!("--- kubectl {}\n{said}", arguments.join(" "));
        }
    }
}

impl Drop for OperatorInstallation {
    fn drop(&mut self) {
        if thread::panicking() {
            self.print_state();
        }
        // RaftClusters have to be deleted before their CRD.
        for step in [
            self.try_kubectl(&["delete", "raft", "--all", "--timeout", "1m"]),
            try_run(
                "helm",
                &["uninstall", RELEASE, "--namespace", &self.namespace, "--wait"],
            ),
            try_run(
                "kubectl",
                &["delete", "namespace", &self.namespace, "--timeout", "3m"],
            ),
        ] {
            if let Err(why) = step {
                println!("cannot clean up: {why}");
            }
        }
        // Helm leaves the CRDs if the test has set `crds.keep`.
        if self.owns_crd
            && let Err(why) = try_run(
                "kubectl",
                &["delete", CRD_FILE, "--ignore-not-found", "--timeout=1m"],
            )
        {
            println!("cannot clean up: {why}");
        }
    }
}
