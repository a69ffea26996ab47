//! Declares metrics as data. One declaration gives a struct, its registration and the rows of the manual's tables.
//!
//! ```
//! use prometheus_client::metrics::counter::Counter;
//! use prometheus_client::metrics::histogram::Histogram;
//!
//! raftlog_metrics::declare! {
//!     struct Metrics {
//!         /// Orders that were placed
//!         orders: Counter = "raftlog_shop_orders",
//!         /// Duration of an order
//!         seconds: Histogram = "raftlog_shop_order_seconds" with Histogram::new([0.1, 1.0]),
//!     }
//! }
//!
//! let metrics = Metrics::default();
//! metrics.register(&mut Default::default());
//! metrics.orders.inc();
//! let orders = raftlog_metrics::declared().find(|metric| metric.served_name() == "raftlog_shop_orders_total");
//! assert_eq!(orders.unwrap().help(), "Orders that were placed");
//! ```

use prometheus_client::metrics::MetricType;
#[doc(hidden)]
pub use {inventory, prometheus_client};

/// The declaration of a metric.
#[derive(Debug)]
pub struct MetricDeclaration {
    /// The package that declares it.
    pub package: &'static str,
    /// Its name in the registry, which has no `_total`.
    pub name: &'static str,
    /// The lines of its doc comment, each with the space that follows `///`.
    pub comment: &'static str,
    /// Counter, gauge or histogram.
    pub kind: MetricType,
}

inventory::collect!(MetricDeclaration);

impl MetricDeclaration {
    /// The name that a scrape shows.
    pub fn served_name(&self) -> String {
        match self.kind {
            MetricType::Counter => format!("{}_total", self.name),
            _ => self.name.to_owned(),
        }
    }

    /// The text of `# HELP`.
    pub fn help(&self) -> &'static str {
        self.comment.trim_start()
    }
}

/// The metrics of all packages in this binary. A registry cannot list them: it omits a metric with labels until that has a value.
pub fn declared() -> impl Iterator<Item = &'static MetricDeclaration> {
    inventory::iter::<MetricDeclaration>()
}

/// A count or a size as the value of a gauge. It saturates at `i64::MAX`.
pub fn gauge_value(value: impl TryInto<i64>) -> i64 {
    value.try_into().unwrap_or(i64::MAX)
}

/// Declares a struct of metrics, whose clones share their values. The doc comment of a field is its help text. A metric whose type has no
/// default, such as a histogram, is created by the expression after `with`.
#[macro_export]
macro_rules! declare {
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $metrics:ident {
            $($(#[doc = $help:literal])+ $field_visibility:vis $field:ident: $kind:ty = $name:literal $(with $new:expr)?,)+
        }
    ) => {
        $(#[$attribute])*
        #[derive(Debug, Clone)]
        $visibility struct $metrics {
            $($(#[doc = $help])+ $field_visibility $field: $kind,)+
        }

        impl Default for $metrics {
            fn default() -> Self {
                Self { $($field: $crate::declare!(@new $kind $(, $new)?),)+ }
            }
        }

        impl $metrics {
            /// Adds these metrics to a registry.
            $visibility fn register(&self, registry: &mut $crate::prometheus_client::registry::Registry) {
                $(registry.register($name, concat!($($help),+).trim_start(), self.$field.clone());)+
            }
        }

        $($crate::inventory::submit! {
            $crate::MetricDeclaration {
                package: env!("CARGO_PKG_NAME"),
                name: $name,
                comment: concat!($($help),+),
                kind: <$kind as $crate::prometheus_client::metrics::TypedMetric>::TYPE,
            }
        })+
    };
    (@new $kind:ty) => { <$kind>::default() };
    (@new $kind:ty, $new:expr) => { $new };
}
