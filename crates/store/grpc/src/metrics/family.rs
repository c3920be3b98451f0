//! Builders for metric families whose values are stored elsewhere.

use std::time::Duration;

use prometheus::{
    core::Desc,
    proto::{Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType},
};

/// Labels of one sample.
pub(super) type Labels<'a> = &'a [(&'a str, &'a str)];

/// Converts to Prometheus's float. Exact up to 2^53, far beyond any count here.
#[expect(clippy::cast_precision_loss, reason = "metrics are floats")]
pub(super) fn float(number: u64) -> f64 {
    number as f64
}

/// Builds the descriptor that a collector is registered under, from its first metric.
pub(super) fn desc(name: &str, help: &str) -> Desc {
    Desc::new(name.to_owned(), help.to_owned(), Vec::new(), Default::default())
        .expect("names are literals that keep Prometheus's rules")
}

/// Builds a gauge without labels.
pub(super) fn gauge(name: &str, help: &str, value: f64) -> MetricFamily {
    gauges(name, help, vec![gauge_sample(&[], value)])
}

/// Builds a gauge from labelled samples.
pub(super) fn gauges(name: &str, help: &str, samples: Vec<Metric>) -> MetricFamily {
    family(name, help, MetricType::GAUGE, samples)
}

/// Builds one sample of a gauge.
pub(super) fn gauge_sample(labels: Labels<'_>, value: f64) -> Metric {
    let mut gauge = Gauge::default();
    gauge.set_value(value);
    let mut metric = Metric::from_label(pairs(labels));
    metric.set_gauge(gauge);
    metric
}

/// Builds a counter without labels.
pub(super) fn counter(name: &str, help: &str, value: u64) -> MetricFamily {
    family(name, help, MetricType::COUNTER, vec![counter_sample(&[], float(value))])
}

/// Builds a counter with one sample per label set.
pub(super) fn counters<'a>(
    name: &str,
    help: &str,
    samples: impl IntoIterator<Item = (Labels<'a>, u64)>,
) -> MetricFamily {
    let sample = |(labels, value)| counter_sample(labels, float(value));
    family(name, help, MetricType::COUNTER, samples.into_iter().map(sample).collect())
}

/// Builds a counter of seconds with one sample per label set.
pub(super) fn times<'a>(
    name: &str,
    help: &str,
    samples: impl IntoIterator<Item = (Labels<'a>, Duration)>,
) -> MetricFamily {
    let sample = |(labels, value): (_, Duration)| counter_sample(labels, value.as_secs_f64());
    family(name, help, MetricType::COUNTER, samples.into_iter().map(sample).collect())
}

fn counter_sample(labels: Labels<'_>, value: f64) -> Metric {
    let mut counter = Counter::default();
    counter.set_value(value);
    let mut metric = Metric::from_label(pairs(labels));
    metric.set_counter(counter);
    metric
}

/// Builds a histogram without labels. `counts` holds the non-cumulative observations per bucket:
/// one for each bound, and a last one for values above all bounds.
pub(super) fn histogram(
    name: &str,
    help: &str,
    bounds: &[f64],
    counts: &[u64],
    sum: f64,
) -> MetricFamily {
    histograms(name, help, vec![histogram_sample(&[], bounds, counts, sum)])
}

/// Builds a histogram from labelled samples.
pub(super) fn histograms(name: &str, help: &str, samples: Vec<Metric>) -> MetricFamily {
    family(name, help, MetricType::HISTOGRAM, samples)
}

/// Builds one sample of a histogram.
pub(super) fn histogram_sample(
    labels: Labels<'_>,
    bounds: &[f64],
    counts: &[u64],
    sum: f64,
) -> Metric {
    let mut cumulative = 0;
    let mut buckets = Vec::with_capacity(bounds.len());
    for (bound, count) in bounds.iter().zip(counts) {
        cumulative += count;
        let mut bucket = Bucket::default();
        bucket.set_upper_bound(*bound);
        bucket.set_cumulative_count(cumulative);
        buckets.push(bucket);
    }
    let mut histogram = Histogram::default();
    histogram.set_sample_count(counts.iter().sum());
    histogram.set_sample_sum(sum);
    histogram.set_bucket(buckets);
    let mut metric = Metric::from_label(pairs(labels));
    metric.set_histogram(histogram);
    metric
}

fn family(name: &str, help: &str, kind: MetricType, samples: Vec<Metric>) -> MetricFamily {
    let mut family = MetricFamily::default();
    family.set_name(name.to_owned());
    family.set_help(help.to_owned());
    family.set_field_type(kind);
    family.set_metric(samples);
    family
}

fn pairs(labels: Labels<'_>) -> Vec<LabelPair> {
    let pair = |(name, value): &(&str, &str)| {
        let mut pair = LabelPair::default();
        pair.set_name((*name).to_owned());
        pair.set_value((*value).to_owned());
        pair
    };
    labels.iter().map(pair).collect()
}
