//! Encodes a profile as `go tool pprof` reads it: the message `perftools.profiles.Profile`,
//! compressed with gzip. Only the fields that a CPU profile needs are declared.

use super::sampler::CpuProfile;
use flate2::{Compression, write::GzEncoder};
use prost::Message;
use std::collections::HashMap;
use std::io::{self, Write as _};
use std::time::{Duration, UNIX_EPOCH};

/// The ID of the only mapping.
const PROGRAM: u64 = 1;

/// Names in all these messages are indexes into `strings`.
#[derive(Message)]
struct ProfileProto {
    #[prost(message, repeated, tag = "1")]
    sample_types: Vec<ValueTypeProto>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<SampleProto>,
    #[prost(message, repeated, tag = "3")]
    mappings: Vec<MappingProto>,
    #[prost(message, repeated, tag = "4")]
    locations: Vec<LocationProto>,
    #[prost(message, repeated, tag = "5")]
    functions: Vec<FunctionProto>,
    #[prost(string, repeated, tag = "6")]
    strings: Vec<String>,
    #[prost(int64, tag = "9")]
    time_nanos: i64,
    #[prost(int64, tag = "10")]
    duration_nanos: i64,
    #[prost(message, optional, tag = "11")]
    period_type: Option<ValueTypeProto>,
    #[prost(int64, tag = "12")]
    period: i64,
}

#[derive(Clone, Copy, Message)]
struct ValueTypeProto {
    #[prost(uint64, tag = "1")]
    name: u64,
    #[prost(uint64, tag = "2")]
    unit: u64,
}

#[derive(Message)]
struct SampleProto {
    #[prost(uint64, repeated, tag = "1")]
    location_ids: Vec<u64>,
    #[prost(int64, repeated, tag = "2")]
    values: Vec<i64>,
    #[prost(message, repeated, tag = "3")]
    labels: Vec<LabelProto>,
}

#[derive(Message)]
struct LabelProto {
    #[prost(uint64, tag = "1")]
    key: u64,
    #[prost(uint64, tag = "2")]
    value: u64,
}

#[derive(Message)]
struct MappingProto {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "5")]
    file: u64,
    /// Tells pprof not to look for the program's file.
    #[prost(bool, tag = "7")]
    has_functions: bool,
}

#[derive(Message)]
struct LocationProto {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    mapping_id: u64,
    #[prost(message, repeated, tag = "4")]
    lines: Vec<LineProto>,
}

#[derive(Message)]
struct LineProto {
    #[prost(uint64, tag = "1")]
    function_id: u64,
}

/// It has no system name, since pprof would take that for C++ and cut out all within `<>`.
#[derive(Message)]
struct FunctionProto {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    name: u64,
}

impl ProfileProto {
    fn add_string(&mut self, text: &str) -> u64 {
        self.strings.push(text.to_owned());
        self.strings.len() as u64 - 1
    }

    fn value_type(&mut self, name: &str, unit: &str) -> ValueTypeProto {
        ValueTypeProto { name: self.add_string(name), unit: self.add_string(unit) }
    }

    /// Adds a function with one location, and returns the ID of both.
    fn add_function(&mut self, name: &str) -> u64 {
        let (id, name) = (self.functions.len() as u64 + 1, self.add_string(name));
        self.functions.push(FunctionProto { id, name });
        let lines = vec![LineProto { function_id: id }];
        self.locations.push(LocationProto { id, mapping_id: PROGRAM, lines });
        id
    }
}

pub fn encode(profile: &CpuProfile) -> io::Result<Vec<u8>> {
    let nanos = |duration: Duration| duration.as_nanos() as i64;
    let mut proto = ProfileProto {
        // Index 0 stands for "none".
        strings: vec![String::new()],
        time_nanos: profile.start.duration_since(UNIX_EPOCH).map_or(0, nanos),
        duration_nanos: nanos(profile.duration),
        period: nanos(profile.period),
        ..ProfileProto::default()
    };
    let cpu = proto.value_type("cpu", "nanoseconds");
    proto.sample_types = vec![proto.value_type("samples", "count"), cpu];
    proto.period_type = Some(cpu);
    let file = proto.add_string("rusd");
    proto.mappings.push(MappingProto { id: PROGRAM, file, has_functions: true });
    let key = proto.add_string("thread");
    let (mut functions, mut threads) = (HashMap::new(), HashMap::new());
    for stack in &profile.stacks {
        let names = stack.addresses.iter().filter_map(|address| profile.functions.get(address));
        let location_ids = Vec::from_iter(
            names.map(|name| *functions.entry(name).or_insert_with(|| proto.add_function(name))),
        );
        let thread = &stack.thread;
        let value = *threads.entry(thread).or_insert_with(|| proto.add_string(thread));
        let values = vec![stack.count, stack.count * proto.period];
        let labels = vec![LabelProto { key, value }];
        proto.samples.push(SampleProto { location_ids, values, labels });
    }
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(&proto.encode_to_vec())?;
    gzip.finish()
}
