//! The requirements of tests, given by environment variables. A test without them is skipped, unless nothing may be
//! skipped.

pub use test_support::requirements::{binary, go_binary, installed, skip};
use test_support::variables;

/// The commit of the previous release.
pub const PREVIOUS_COMMIT: &str = include_str!("../../released/last").trim_ascii();
/// The highest feature level of the previous release.
pub const PREVIOUS_LEVEL: u64 = 6;
/// The highest feature level of the images under test.
pub const LATEST_LEVEL: u64 = 7;

/// The variable with the configuration file of the cluster.
const KUBECONFIG: &str = "KUBECONFIG";
/// The variable with the images, which the Kubernetes nodes have or can pull.
const IMAGES: &str = "RAFT_TEST_IMAGES";
/// The variable with the number of repetitions of a measurement.
const ROUNDS: &str = "RAFT_TEST_ROUNDS";
const IMAGES_EXAMPLE: &str =
    "operator=raft-operator:0.6.0-dev,node=raft-node:0.6.0-dev,replicator=raft-replicator:0.6.0-dev";

/// The images under test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImagesUnderTest {
    /// The image of the operator.
    pub operator: String,
    /// The image with raft-node and raftctl.
    pub node: String,
    /// The image with raft-replicator.
    pub replicator: String,
    /// Another image with raft-node for upgrades, if any.
    pub node_next: Option<String>,
    /// The images of [`PREVIOUS_COMMIT`], if any.
    pub previous: Option<ReleaseImages>,
    /// The image with the key-value store, if any.
    pub key_value: Option<String>,
    /// The image with the ledger and `python3`, if any.
    pub ledger: Option<String>,
}

/// The images of a release.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReleaseImages {
    /// The image of the operator.
    pub operator: String,
    /// The image with raft-node and raftctl.
    pub node: String,
    /// The image with raft-replicator.
    pub replicator: String,
}

impl ReleaseImages {
    /// The values of the chart that select these images.
    pub fn values(&self) -> String {
        let Self {
            operator,
            node,
            replicator,
        } = self;
        let (repository, tag) = operator.rsplit_once(':').unwrap_or((operator, ""));
        format!(
            "image.repository={repository},image.tag={tag},defaultImages.node={node},defaultImages.replicator={replicator}"
        )
    }
}

impl ImagesUnderTest {
    fn parse(text: &str) -> Result<Self, String> {
        let given = |wanted: &str| {
            text.split(',')
                .filter_map(|pair| pair.trim().split_once('='))
                .find_map(|(name, image)| (name == wanted && !image.is_empty()).then(|| image.to_owned()))
        };
        let one = |wanted: &str| {
            given(wanted).ok_or_else(|| {
                format!("{IMAGES} lists no image for {wanted}; give {IMAGES}={IMAGES_EXAMPLE}")
            })
        };
        let previous = || {
            Some(ReleaseImages {
                operator: given("operator-previous")?,
                node: given("node-previous")?,
                replicator: given("replicator-previous")?,
            })
        };
        Ok(Self {
            operator: one("operator")?,
            node: one("node")?,
            replicator: one("replicator")?,
            node_next: given("node-next"),
            previous: previous(),
            key_value: given("key-value"),
            ledger: given("ledger"),
        })
    }
}

/// Returns the images. Skips the test if there is no cluster, or if kubectl or helm is missing.
///
/// # Panics
/// When `RAFT_TEST_IMAGES` cannot be understood.
pub fn cluster() -> ImagesUnderTest {
    variable(KUBECONFIG);
    let given = variable(IMAGES);
    binary("kubectl");
    binary("helm");
    ImagesUnderTest::parse(&given).unwrap_or_else(|why| panic!("{why}"))
}

/// Returns an image that only some tests need, or skips the test.
pub fn image<'a>(name: &str, given: Option<&'a str>) -> &'a str {
    given.unwrap_or_else(|| skip(&format!("{IMAGES} lists no image for {name}")))
}

/// Returns the images of the previous release, or skips the test.
pub fn previous_release(images: &ImagesUnderTest) -> &ReleaseImages {
    images.previous.as_ref().unwrap_or_else(|| {
        skip(&format!(
            "{IMAGES} lacks operator-previous, node-previous or replicator-previous"
        ))
    })
}

/// Returns the value of a variable, or skips the test.
pub fn variable(name: &str) -> String {
    let given = std::env::var(name).ok().filter(|text| !text.is_empty());
    given.unwrap_or_else(|| skip(&format!("{name} is not set")))
}

/// Returns how often a measurement is repeated: `RAFT_TEST_ROUNDS`, or `otherwise`.
///
/// # Panics
/// When the value is not a number.
pub fn rounds(otherwise: usize) -> usize {
    variables::number(ROUNDS).unwrap_or(otherwise)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_given_by_name() {
        let images = ImagesUnderTest::parse(IMAGES_EXAMPLE).unwrap();
        assert_eq!(images.node, "raft-node:0.6.0-dev");
        assert_eq!(images.replicator, "raft-replicator:0.6.0-dev");
        assert_eq!(images.node_next, None);
        let images = ImagesUnderTest::parse(&format!("{IMAGES_EXAMPLE},node-next=a:2")).unwrap();
        assert_eq!(images.node_next.as_deref(), Some("a:2"));
        assert_eq!((images.key_value, images.ledger), (None, None));
        let images = ImagesUnderTest::parse(&format!("{IMAGES_EXAMPLE},key-value=kv:1,ledger=l:1")).unwrap();
        assert_eq!(images.key_value.as_deref(), Some("kv:1"));
        assert_eq!(images.ledger.as_deref(), Some("l:1"));
        let error = ImagesUnderTest::parse("operator=a,node=b,replicator=").unwrap_err();
        assert!(error.contains("no image for replicator"), "{error}");
    }
}
