//! A page of metrics. It is filled anew for each request, because one process may run several members.

use std::collections::BTreeMap;

use axum::response::{IntoResponse as _, Response};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use prometheus::{
    TextEncoder,
    proto::{Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType},
};
use quorate_gateway::Call;
use quorate_model::{DurationCounts, ServiceKey};

use crate::http::error::Failure;

const TEXT_FORMAT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Metrics by their names.
#[derive(Default)]
pub(super) struct Page(BTreeMap<&'static str, MetricFamily>);

/// A time series on a page.
pub(super) struct Series<'a>(&'a mut Metric);

// === impl Page ===

impl Page {
    pub(super) fn gauge(&mut self, name: &'static str, help: &str, value: f64) -> Series<'_> {
        let mut gauge = Gauge::default();
        gauge.set_value(value);
        self.add(name, help, MetricType::GAUGE, Metric::from_gauge(gauge))
    }

    pub(super) fn counter(&mut self, name: &'static str, help: &str, value: u64) -> Series<'_> {
        let mut counter = Counter::default();
        counter.set_value(float(value));
        let mut metric = Metric::default();
        metric.set_counter(counter);
        self.add(name, help, MetricType::COUNTER, metric)
    }

    pub(super) fn histogram(&mut self, name: &'static str, help: &str, counts: &DurationCounts) -> Series<'_> {
        let buckets = counts.buckets.iter().map(|(bound, count)| {
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(bound.as_secs_f64());
            bucket.set_cumulative_count(*count);
            bucket
        });
        let mut histogram = Histogram::default();
        histogram.set_bucket(buckets.collect());
        histogram.set_sample_count(counts.count);
        histogram.set_sample_sum(counts.sum.as_secs_f64());
        let mut metric = Metric::default();
        metric.set_histogram(histogram);
        self.add(name, help, MetricType::HISTOGRAM, metric)
    }

    pub(super) fn render(self) -> String {
        let families: Vec<MetricFamily> = self.0.into_values().collect();
        let text = TextEncoder.encode_to_string(&families);
        text.expect("each metric has a name and a series")
    }

    fn add(&mut self, name: &'static str, help: &str, kind: MetricType, metric: Metric) -> Series<'_> {
        let family = self.0.entry(name).or_insert_with(|| {
            let mut family = MetricFamily::default();
            family.set_name(name.to_owned());
            family.set_help(help.to_owned());
            family.set_field_type(kind);
            family
        });
        Series(family.mut_metric().push_mut(metric))
    }
}

// === impl Series ===

impl Series<'_> {
    pub(super) fn label(&mut self, name: &str, value: &(impl ToString + ?Sized)) -> &mut Self {
        let mut label = LabelPair::default();
        label.set_name(name.to_owned());
        label.set_value(value.to_string());
        let mut labels = self.0.take_label();
        labels.push(label);
        self.0.set_label(labels);
        self
    }

    pub(super) fn service(&mut self, key: &ServiceKey) -> &mut Self {
        self.label("namespace", &key.namespace).label("service", &key.service)
    }
}

/// The response with a rendered page.
pub(super) fn respond(call: &Call, text: String) -> Result<Response, Failure> {
    let headers = [
        (CONTENT_TYPE, TEXT_FORMAT.to_owned()),
        (CONTENT_LENGTH, text.len().to_string()),
    ];
    Ok((headers, call.respond(text)?).into_response())
}

/// Converts to the number type of Prometheus: exact up to 2^53.
#[expect(clippy::cast_precision_loss, reason = "the format has no other numbers")]
pub(super) fn float<N: TryInto<u64>>(number: N) -> f64 {
    number.try_into().unwrap_or(u64::MAX) as f64
}

pub(super) fn flag(yes: bool) -> f64 {
    f64::from(u8::from(yes))
}
