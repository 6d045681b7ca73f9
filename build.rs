//! Generates the tables of the JSON gateway from `proto/`, without protoc.

#[path = "build/schema.rs"]
mod schema;

/// The files whose services the gateway serves.
const SERVICES: [&str; 3] = ["rpc.proto", "lock.proto", "election.proto"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    println!("cargo:rerun-if-changed=build");
    say_if_learning();
    let mut compiler = protox::Compiler::new(["proto"])?;
    compiler.include_imports(true).open_files(SERVICES)?;
    let tables = std::path::Path::new(&std::env::var("OUT_DIR")?).join("schema.rs");
    Ok(std::fs::write(tables, schema::tables(&compiler.descriptor_pool()))?)
}

/// A program that learns for profile-guided optimisation writes down what it has learned when it
/// exits, and so must not end by a signal.
fn say_if_learning() {
    println!("cargo:rustc-check-cfg=cfg(learning)");
    let flags = std::env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    if flags.contains("profile-generate") {
        println!("cargo:rustc-cfg=learning");
    }
}
