//! How many operations succeeded and failed.

/// Counters, in the order and with the names of etcd's JSON
/// (etcd v3.5.17 `v2store/stats.go`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Stats {
    pub gets_success: u64,
    pub gets_fail: u64,
    pub sets_success: u64,
    pub sets_fail: u64,
    pub delete_success: u64,
    pub delete_fail: u64,
    pub update_success: u64,
    pub update_fail: u64,
    pub create_success: u64,
    pub create_fail: u64,
    pub compare_and_swap_success: u64,
    pub compare_and_swap_fail: u64,
    pub compare_and_delete_success: u64,
    pub compare_and_delete_fail: u64,
    pub expire_count: u64,
    pub watchers: u64,
}

impl Stats {
    /// Writes of each kind that succeeded or failed, by the names that events have.
    pub fn writes(&self) -> [(&'static str, u64); 6] {
        [
            ("create", self.create_success + self.create_fail),
            ("set", self.sets_success + self.sets_fail),
            ("update", self.update_success + self.update_fail),
            ("delete", self.delete_success + self.delete_fail),
            ("compareAndSwap", self.compare_and_swap_success + self.compare_and_swap_fail),
            ("compareAndDelete", self.compare_and_delete_success + self.compare_and_delete_fail),
        ]
    }
}
