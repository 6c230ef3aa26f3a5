//! Tests of values as people write them.

use super::*;

#[test]
fn durations_and_sizes_may_have_units() {
    let plain = "data_dir = 'd'\nheartbeat_ms = 50\nelection_timeout_max_ms = 1500\ndns_ttl_ms = 0\n\
                 min_free_disk_bytes = 1_000_000_000\nwatch_ring_bytes_max = 1_572_864\n";
    let with_units = "data_dir = 'd'\nheartbeat_ms = '50ms'\nelection_timeout_max_ms = '1.5s'\ndns_ttl_ms = '0s'\n\
                      min_free_disk_bytes = '1GB'\nwatch_ring_bytes_max = '1.5 MiB'\n";
    let variables = environment(&[
        ("QUORATE_DATA_DIR", "d"),
        ("QUORATE_HEARTBEAT_MS", "50 ms"),
        ("QUORATE_ELECTION_TIMEOUT_MAX_MS", "1s 500ms"),
        ("QUORATE_MIN_FREE_DISK_BYTES", "1000mb"),
        ("QUORATE_WATCH_RING_BYTES_MAX", "1536Ki"),
    ]);
    let expected = file(plain).load().unwrap();
    assert_eq!(file(with_units).load().unwrap(), expected);
    assert_eq!(variables.load().unwrap(), expected);
}

#[test]
fn timeline_has_units_is_smaller_in_memory_and_can_be_off() {
    let timeline = |text: &'static str| file(text).load().unwrap().timeline();
    assert_eq!(timeline("data_dir = 'd'"), Some(quorate_timeline::Retention::default()));
    assert_eq!(timeline("data_dir = 'd'\ntimeline_bytes_max = 0"), None);
    let in_memory = timeline("memory = true\nbootstrap = true\ntimeline_age_ms = '1d'").unwrap();
    assert_eq!((in_memory.age.as_secs(), in_memory.bytes_max), (86_400, 16 << 20));
}

#[test]
fn wrong_units_are_rejected_with_examples() {
    for text in [
        "heartbeat_ms = '1MiB'",
        "heartbeat_ms = '-1s'",
        "heartbeat_ms = '10.5ms'",
    ] {
        assert_rejected(
            file(text),
            "heartbeat_ms in file FILE: expected a number of milliseconds, or",
        );
    }
    for text in [
        "min_free_disk_bytes = '1s'",
        "min_free_disk_bytes = '-1MiB'",
        "min_free_disk_bytes = '1,5GB'",
        "min_free_disk_bytes = '99999999999TiB'",
    ] {
        assert_rejected(file(text), "expected a number of bytes, or a size such as");
    }
}

#[test]
fn paths_may_begin_with_the_home_directory() {
    let home = std::env::home_dir().unwrap();
    let config = file("data_dir = '~/data'\nprobe_ca_file = '~/ca.pem'\n")
        .load()
        .unwrap();
    assert_eq!(config.data_location(), &directory(home.join("data").to_str().unwrap()));
    assert_eq!(config.probes().ca_file(), Some(&*home.join("ca.pem")));
}

#[test]
fn addresses_need_no_port_and_networks_no_prefix_length() {
    let full = "insecure = true\ndata_dir = 'd'\nlisten_client = '0.0.0.0:9300'\nadvertise_client = 'a:9300'\n\
                listen_peer = '[::]:7400'\nadvertise_peer = 'a:7400'\npeers = ['a:7400', 'b:7400', 'c:1']\n\
                trusted_proxies = ['10.0.0.5/32']\nprobe_allow = ['::1/128']\nprobe_refuse = ['10.0.0.6/32']\n\
                trace_endpoint = 'localhost:4317'\n";
    let short = "insecure = true\ndata_dir = 'd'\nlisten_client = '0.0.0.0:9300'\nadvertise_client = 'a'\n\
                 listen_peer = '[::]'\nadvertise_peer = 'a'\npeers = 'a, b c:1,'\n\
                 trusted_proxies = '10.0.0.5'\nprobe_allow = ['::1', '']\nprobe_refuse = [' 10.0.0.6']\n\
                 trace_endpoint = 'localhost'\n";
    assert_eq!(file(short).load().unwrap(), file(full).load().unwrap());
}

#[test]
fn list_with_only_separators_is_rejected() {
    let given = environment(&[("QUORATE_DATA_DIR", "d"), ("QUORATE_PROBE_REFUSE", " , ")]);
    assert_rejected(given, "QUORATE_PROBE_REFUSE: invalid network");
}
