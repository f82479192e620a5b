//! Declares each metric once: see [`metrics!`](crate::metrics!).

#[cfg(feature = "server")]
mod durations;

#[cfg(feature = "server")]
use prometheus_client::metrics::gauge::Gauge;

#[cfg(feature = "server")]
pub use self::durations::DurationHistogram;

/// Declares a struct of metrics, with `register` and `Default`. Clones count together. The crate must depend on `prometheus-client`.
///
/// ```text
/// metrics! {
///     pub struct BookieMetrics {
///         pub adds: Counter = "geminga_bookie_adds", "Adds acknowledged";
///         pub sync: Histogram = "geminga_bookie_sync" in Seconds, "Time of a sync", Histogram::new([0.1, 1.0]);
///         seen: Arc<Mutex<Names>>; // not a metric
///     }
///     groups { pub repair: RepairMetrics; } // optional: other structs of this macro
///     init = Self::start_at_zero;           // optional: called with the new struct
/// }
/// ```
///
/// The exporter appends the unit to the name, and `_total` for a counter. It omits a `Family` without series, and an alert on an
/// increase needs the series before its first event: create those in `init`.
#[macro_export]
macro_rules! metrics {
    (
        $(#[$doc:meta])*
        $vis:vis struct $metrics:ident {$(
            $(#[$field_doc:meta])*
            $field_vis:vis $field:ident: $type:ty $(= $name:literal $(in $unit:ident)?, $help:literal $(, $new:expr)?)?;
        )*}
        $(groups { $($group_vis:vis $group:ident: $group_type:ty;)* })?
        $(init = $init:path;)?
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug)]
        $vis struct $metrics {
            $($(#[$field_doc])* $field_vis $field: $type,)*
            $($($group_vis $group: $group_type,)*)?
        }

        impl $metrics {
            /// Creates the metrics and registers them.
            #[must_use]
            $vis fn register(registry: &mut ::prometheus_client::registry::Registry) -> Self {
                let metrics = Self {
                    $($field: $crate::metrics!(@new $($($new)?)?),)*
                    $($($group: <$group_type>::register(registry),)*)?
                };
                $($($crate::metrics!(@register registry, $name, $help, metrics.$field.clone() $(, $unit)?);)?)*
                $($init(&metrics);)?
                metrics
            }
        }

        impl Default for $metrics {
            /// Metrics that are not exported.
            fn default() -> Self {
                Self::register(&mut Default::default())
            }
        }
    };
    (@new) => { Default::default() };
    (@new $new:expr) => { $new };
    (@register $registry:ident, $name:literal, $help:literal, $metric:expr) => {
        $registry.register($name, $help, $metric)
    };
    (@register $registry:ident, $name:literal, $help:literal, $metric:expr, $unit:ident) => {
        $registry.register_with_unit($name, $help, ::prometheus_client::registry::Unit::$unit, $metric)
    };
}

/// Counts one in a gauge until it is dropped.
#[cfg(feature = "server")]
#[derive(Debug)]
pub struct Counted(Gauge);

#[cfg(feature = "server")]
impl Counted {
    #[must_use]
    pub fn new(gauge: &Gauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

#[cfg(feature = "server")]
impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
#[cfg(feature = "server")]
mod tests {
    use prometheus_client::{
        encoding::text::encode,
        metrics::{counter::Counter, family::Family, histogram::Histogram},
        registry::Registry,
    };

    use super::{Counted, Gauge};

    metrics! {
        struct Inner {
            open: Gauge = "open", "Open calls";
        }
    }

    metrics! {
        struct Outer {
            errors: Family<[(&'static str, u32); 1], Counter> = "errors", "Errors";
            wait: Histogram = "wait" in Seconds, "Time waited", Histogram::new([0.5]);
            hidden: Gauge;
        }
        groups { inner: Inner; }
        init = start_at_zero;
    }

    fn start_at_zero(metrics: &Outer) {
        let _at_zero = metrics.errors.get_or_create(&[("code", 7)]);
    }

    #[test]
    fn rows_are_exported_as_declared() {
        let mut registry = Registry::default();
        let metrics = Outer::register(&mut registry);
        metrics.wait.observe(0.1);
        metrics.hidden.inc();
        metrics.inner.open.set(3);
        let mut page = String::new();
        encode(&mut page, &registry).expect("encoded");
        for line in [
            "errors_total{code=\"7\"} 0",
            "# HELP wait_seconds Time waited.",
            "# UNIT wait_seconds seconds",
            "wait_seconds_bucket{le=\"0.5\"} 1",
            "open 3",
        ] {
            assert!(page.lines().any(|found| found == line), "no {line} in {page}");
        }
        assert_eq!(page.matches("# TYPE").count(), 3, "{page}");
    }

    #[test]
    fn a_guard_counts_until_it_is_dropped() {
        let open = Inner::default().open;
        let counted = Counted::new(&open);
        assert_eq!(open.get(), 1);
        drop(counted);
        assert_eq!(open.get(), 0);
    }
}
