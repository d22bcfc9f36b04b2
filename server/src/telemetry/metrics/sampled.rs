//! Metrics that are registered where they get their value.

use std::any::Any;
use std::collections::BTreeMap;

use kvorum_metrics::{Counter, Family, FloatGauge, Gauge, Kind, Registry};

type Labels = &'static [&'static str];

/// A registry in which the first use of a name registers the metric, and later uses find it. The lookup is too slow for the
/// path of a request, but not for a page.
pub(super) struct Sampled {
    pub(super) registry: Registry,
    handles: BTreeMap<&'static str, Box<dyn Any + Send>>,
}

impl Sampled {
    pub(super) fn new(registry: Registry) -> Sampled {
        Sampled { registry, handles: BTreeMap::new() }
    }

    pub(super) fn gauge(&mut self, name: &'static str, help: &str) -> Gauge {
        self.handle(name, |registry| registry.gauge(name, help))
    }

    pub(super) fn counter(&mut self, name: &'static str, help: &str) -> Counter {
        self.handle(name, |registry| registry.counter(name, help))
    }

    pub(super) fn float(&mut self, kind: Kind, name: &'static str, help: &str) -> FloatGauge {
        self.handle(name, |registry| registry.float(kind, name, help))
    }

    pub(super) fn gauges(
        &mut self,
        name: &'static str,
        help: &str,
        labels: Labels,
        series_max: usize,
    ) -> Family<Gauge> {
        self.handle(name, |registry| registry.gauges(name, help, labels, series_max))
    }

    pub(super) fn counters(
        &mut self,
        name: &'static str,
        help: &str,
        labels: Labels,
        series_max: usize,
    ) -> Family<Counter> {
        self.handle(name, |registry| registry.counters(name, help, labels, series_max))
    }

    fn handle<M>(&mut self, name: &'static str, register: impl FnOnce(&mut Registry) -> M) -> M
    where
        M: Any + Clone + Send,
    {
        let register = || Box::new(register(&mut self.registry)) as _;
        let handle = self.handles.entry(name).or_insert_with(register);
        handle.downcast_ref::<M>().expect("a name is used for one kind of metric").clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_finds_the_metric_of_its_first_use() {
        let mut page = Sampled::new(Registry::new());
        page.counter("puts_total", "Puts").raise_to(7);
        assert_eq!(page.counter("puts_total", "Puts").total(), 7);
        assert_eq!(page.registry.names().count(), 1);
    }
}
