//! What an etcd tells of its Go runtime, and since 3.6 of its network. Dashboards and alerts ask
//! for it, so what has its like here is told by the same names. The others are 0.

use super::{is_in, status_bytes};
use rusd_base::release::{self, Minor};
use rusd_base::threads;

/// Where a number comes from.
#[derive(Clone, Copy)]
pub(super) enum Source {
    /// There is no such thing.
    None,
    /// Memory that is in no file.
    Memory,
    /// No limit, as Go writes it.
    Unlimited,
    Threads,
    Processors,
    /// A column of the kernel's counters, of the process's network namespace as in Go.
    Network(&'static str),
}

/// Name, type, source.
#[rustfmt::skip]
pub(super) const SERIES: &[(&str, &str, Source)] = &[
    ("go_gc_duration_seconds", "summary", Source::None),
    ("go_gc_gogc_percent", "gauge", Source::None),
    ("go_gc_gomemlimit_bytes", "gauge", Source::Unlimited),
    ("go_goroutines", "gauge", Source::Threads),
    ("go_info", "gauge", Source::None),
    ("go_memstats_alloc_bytes", "gauge", Source::Memory),
    ("go_memstats_alloc_bytes_total", "counter", Source::None),
    ("go_memstats_buck_hash_sys_bytes", "gauge", Source::None),
    ("go_memstats_frees_total", "counter", Source::None),
    ("go_memstats_gc_cpu_fraction", "gauge", Source::None),
    ("go_memstats_gc_sys_bytes", "gauge", Source::None),
    ("go_memstats_heap_alloc_bytes", "gauge", Source::Memory),
    ("go_memstats_heap_idle_bytes", "gauge", Source::None),
    ("go_memstats_heap_inuse_bytes", "gauge", Source::Memory),
    ("go_memstats_heap_objects", "gauge", Source::None),
    ("go_memstats_heap_released_bytes", "gauge", Source::None),
    ("go_memstats_heap_sys_bytes", "gauge", Source::Memory),
    ("go_memstats_last_gc_time_seconds", "gauge", Source::None),
    ("go_memstats_lookups_total", "counter", Source::None),
    ("go_memstats_mallocs_total", "counter", Source::None),
    ("go_memstats_mcache_inuse_bytes", "gauge", Source::None),
    ("go_memstats_mcache_sys_bytes", "gauge", Source::None),
    ("go_memstats_mspan_inuse_bytes", "gauge", Source::None),
    ("go_memstats_mspan_sys_bytes", "gauge", Source::None),
    ("go_memstats_next_gc_bytes", "gauge", Source::None),
    ("go_memstats_other_sys_bytes", "gauge", Source::None),
    ("go_memstats_stack_inuse_bytes", "gauge", Source::None),
    ("go_memstats_stack_sys_bytes", "gauge", Source::None),
    ("go_memstats_sys_bytes", "gauge", Source::Memory),
    ("go_sched_gomaxprocs_threads", "gauge", Source::Processors),
    ("go_threads", "gauge", Source::Threads),
    ("process_network_receive_bytes_total", "counter", Source::Network("InOctets")),
    ("process_network_transmit_bytes_total", "counter", Source::Network("OutOctets")),
];

/// Their lines in the page of such a version; `status` is the text of `/proc/self/status`.
pub(super) fn lines(minor: &Minor, status: &str) -> String {
    let network = std::fs::read_to_string("/proc/self/net/netstat").unwrap_or_default();
    let mut lines = String::new();
    for (name, kind, source) in SERIES.iter().filter(|(name, ..)| is_in(minor, name)) {
        let value = match source {
            Source::None => 0,
            Source::Memory => status_bytes(status, "RssAnon:").unsigned_abs(),
            Source::Unlimited => i64::MAX.unsigned_abs(),
            Source::Threads => number(status.lines().find_map(|l| l.strip_prefix("Threads:"))),
            Source::Processors => threads::count() as u64,
            Source::Network(column) => column_of(&network, column),
        };
        lines +=
            &format!("# HELP {name} As far as there is one without Go.\n# TYPE {name} {kind}\n");
        lines += &match *name {
            "go_info" => format!("{name}{{version=\"{}\"}} 1\n", release::GO_VERSION),
            _ if *kind == "summary" => format!("{name}_sum {value}\n{name}_count {value}\n"),
            _ => format!("{name} {value}\n"),
        };
    }
    lines
}

fn number(text: Option<&str>) -> u64 {
    text.and_then(|text| text.trim().parse().ok()).unwrap_or_default()
}

/// Of the line of names and the line of numbers behind it.
fn column_of(netstat: &str, column: &str) -> u64 {
    let mut rows = netstat.lines().filter(|line| line.starts_with("IpExt:"));
    let (names, numbers) = (rows.next().unwrap_or_default(), rows.next().unwrap_or_default());
    let place = names.split(' ').position(|name| name == column);
    number(place.and_then(|place| numbers.split(' ').nth(place)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_kernel_tells_is_found() {
        let netstat =
            "TcpExt: A B\nTcpExt: 1 2\nIpExt: InNoRoutes InOctets OutOctets\nIpExt: 0 7 8\n";
        assert_eq!(["InOctets", "OutOctets", "C"].map(|name| column_of(netstat, name)), [7, 8, 0]);
        let release = release::Release::parse("3.7").unwrap();
        let page = lines(release.minor(), "RssAnon:\t 12 kB\nThreads:\t5\n");
        for line in
            ["go_memstats_alloc_bytes 12288", "go_threads 5", "go_gc_duration_seconds_sum 0"]
        {
            assert!(page.lines().any(|have| have == line), "{page}");
        }
    }
}
