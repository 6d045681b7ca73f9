//! The layout of keys: the prefix under which the automatic mode counts a key, and which keys are
//! Kubernetes' leases.
//!
//! Kubernetes stores an object as `ROOT/RESOURCE/NAMESPACE/NAME`, and a custom resource as
//! `ROOT/GROUP/KIND/NAMESPACE/NAME`; some have no namespace. `ROOT` is the API server's
//! `--etcd-prefix`, which may have any depth. It is not configured here, so the resource is
//! recognised by its name, and a group by its dot. A namespace or a part of the root can have such
//! a name too, so the position counted from the key's end comes first.

use rusd_stats::prefix_of;
use std::net::IpAddr;

/// A resource is looked for in this many directories, and in keys of up to this many bytes.
const DIRECTORIES_MAX: usize = 16;
const KEY_BYTES_MAX: usize = 1024;
const DEFAULT_ROOT: &[u8] = b"/registry/";

/// What a prefix holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// Heartbeats of nodes, leaders or API servers.
    Leases,
    /// Another resource that is built into Kubernetes.
    BuiltIn,
    Other,
}

/// The prefix of `key`: up to its resource, or its first two directories if it has none.
pub(crate) fn locate(key: &[u8]) -> (&[u8], Content) {
    let Some(path) = Path::of(key) else { return (prefix_of(key), Content::Other) };
    match path.resource() {
        Some(at) => (&key[..path.ends[at]], path.content(at)),
        None => (prefix_of(key), Content::Other),
    }
}

/// The directories of a key.
struct Path<'a> {
    key: &'a [u8],
    /// The offset after each directory's slash.
    ends: [usize; DIRECTORIES_MAX],
    depth: usize,
}

impl<'a> Path<'a> {
    fn of(key: &'a [u8]) -> Option<Path<'a>> {
        if key.len() > KEY_BYTES_MAX {
            return None;
        }
        let mut path = Path { key, ends: [0; DIRECTORIES_MAX], depth: 0 };
        for slash in (1..key.len()).filter(|&at| key[at] == b'/') {
            *path.ends.get_mut(path.depth)? = slash + 1;
            path.depth += 1;
        }
        Some(path)
    }

    /// The name of a directory, without slashes.
    fn name(&self, at: usize) -> &'a [u8] {
        let start = if at == 0 { usize::from(self.key[0] == b'/') } else { self.ends[at - 1] };
        &self.key[start..self.ends[at] - 1]
    }

    /// Whether the directory is the kind of a custom resource. The root is never taken for a group.
    fn is_kind(&self, at: usize) -> bool {
        at >= 2 && is_group(self.name(at - 1)) && !self.name(at).contains(&b'.')
    }

    fn is_resource(&self, at: usize) -> bool {
        is_built_in(self.name(at)) || self.is_kind(at)
    }

    /// The index of the directory that names the resource.
    fn resource(&self) -> Option<usize> {
        let last = self.depth.checked_sub(1)?;
        let is_address = |name| str::from_utf8(name).is_ok_and(|it| it.parse::<IpAddr>().is_ok());
        if self.name(last) == b"masterleases" && is_address(&self.key[self.ends[last]..]) {
            return Some(last);
        }
        // Below the root `/`, the resource is the first directory. Other programs' keys begin with
        // such words too, so only leases are recognised there.
        let is_namespaced = |&at: &usize| match at {
            0 => self.name(0) == b"leases",
            _ => self.is_resource(at),
        };
        // Services and their endpoints have one more directory before the namespace.
        let is_service = |&at: &usize| {
            at > 0
                && self.name(at) == b"services"
                && matches!(self.name(at + 1), b"specs" | b"endpoints")
        };
        let namespaced = last.checked_sub(1).filter(is_namespaced);
        let namespaced = namespaced.or_else(|| last.checked_sub(2).filter(is_service));
        namespaced.or_else(|| (1..=last).rev().find(|&at| self.is_resource(at)))
    }

    fn content(&self, at: usize) -> Content {
        // A name with a dot may be a group or the end of the root. Renewals must not be refused for
        // a wrong guess, so it counts as a group only below the default root, and not for the
        // leases of Kubernetes' own namespaces.
        let is_custom = at == 2
            && self.key.starts_with(DEFAULT_ROOT)
            && self.is_kind(at)
            && self.name(at) != b"masterleases"
            && !self.key[self.ends[at]..].starts_with(b"kube-");
        match self.name(at) {
            b"leases" | b"masterleases" if !is_custom => Content::Leases,
            name if is_built_in(name) => Content::BuiltIn,
            _ => Content::Other,
        }
    }
}

/// Whether `name` looks like a DNS name with a dot, and not like a version or an address.
fn is_group(name: &[u8]) -> bool {
    let last_dot = name.iter().rposition(|byte| *byte == b'.');
    last_dot.and_then(|dot| name.get(dot + 1)).is_some_and(u8::is_ascii_lowercase)
}

/// Whether Kubernetes stores a built-in resource in a directory of this name. One that is missing
/// here is counted under the first two directories of its keys.
fn is_built_in(name: &[u8]) -> bool {
    matches!(
        name,
        b"certificatesigningrequests"
            | b"clusterrolebindings"
            | b"clusterroles"
            | b"clustertrustbundles"
            | b"configmaps"
            | b"controllerrevisions"
            | b"controllers"
            | b"cronjobs"
            | b"csidrivers"
            | b"csinodes"
            | b"csistoragecapacities"
            | b"daemonsets"
            | b"deployments"
            | b"deviceclasses"
            | b"endpointslices"
            | b"events"
            | b"flowschemas"
            | b"horizontalpodautoscalers"
            | b"ingress"
            | b"ingressclasses"
            | b"ipaddresses"
            | b"jobs"
            | b"leasecandidates"
            | b"leases"
            | b"limitranges"
            | b"masterleases"
            | b"minions"
            | b"mutatingadmissionpolicies"
            | b"mutatingadmissionpolicybindings"
            | b"mutatingwebhookconfigurations"
            | b"namespaces"
            | b"networkpolicies"
            | b"peerserverleases"
            | b"persistentvolumeclaims"
            | b"persistentvolumes"
            | b"poddisruptionbudgets"
            | b"pods"
            | b"podtemplates"
            | b"priorityclasses"
            | b"prioritylevelconfigurations"
            | b"ranges"
            | b"replicasets"
            | b"resourceclaims"
            | b"resourceclaimtemplates"
            | b"resourcequotas"
            | b"resourceslices"
            | b"rolebindings"
            | b"roles"
            | b"runtimeclasses"
            | b"secrets"
            | b"serviceaccounts"
            | b"servicecidrs"
            | b"services"
            | b"statefulsets"
            | b"storageclasses"
            | b"validatingadmissionpolicies"
            | b"validatingadmissionpolicybindings"
            | b"validatingwebhookconfigurations"
            | b"volumeattachments"
            | b"volumeattributesclasses"
    )
}

#[cfg(test)]
mod tests {
    use super::Content::*;
    use super::*;
    use rusd_testkit::TestRng;

    #[track_caller]
    fn check(prefix: &str, rest: &str, content: Content) {
        let key = format!("{prefix}{rest}");
        let found = locate(key.as_bytes());
        assert_eq!((str::from_utf8(found.0).unwrap(), found.1), (prefix, content), "{key}");
    }

    #[test]
    fn resources_are_found_below_any_root() {
        let roots = ["/registry", "/clusters/prod", "/kubernetes.io", "/registry/a", "/a/b/c/d"];
        for root in roots.into_iter().chain(["k8s", "/eu/prod.example.com", "/a/services/b/c"]) {
            for (resource, rest, content) in [
                ("pods", "default/web-0", BuiltIn),
                ("minions", "node.example.com", BuiltIn),
                ("services", "specs/default/web", BuiltIn),
                ("leases", "kube-node-lease/node-1", Leases),
                ("leases", "operators/leader", Leases),
                ("masterleases", "10.0.0.1", Leases),
                ("masterleases", "fd00::1", Leases),
                ("example.io/reports", "default/one", Other),
                ("example.io/clusterreports", "one", Other),
                // Namespaces that are named like resources.
                ("configmaps", "leases/one", BuiltIn),
                ("secrets", "masterleases/one", BuiltIn),
                ("services", "endpoints/leases/one", BuiltIn),
                ("example.io/reports", "leases/one", Other),
            ] {
                check(&format!("{root}/{resource}/"), rest, content);
            }
        }
    }

    #[test]
    fn leases_are_found_below_roots_that_look_like_something_else() {
        for root in ["", "/prod/services", "/org/events/eu", "/registry/a.example", "/a/eu.west/b"]
        {
            check(&format!("{root}/leases/"), "kube-node-lease/node-1", Leases);
            check(&format!("{root}/masterleases/"), "10.0.0.1", Leases);
        }
        check("/registry/example.io/leases/", "default/custom", BuiltIn);
    }

    #[test]
    fn other_keys_count_under_two_directories() {
        for (prefix, rest) in [
            ("/app/v1.2/", "x/y"),
            ("/hosts/10.0.0.1/", "disks/a"),
            ("/services/web/", "instance-1"),
            ("/registry/unknown/", "default/a"),
            ("locks/", "a"),
            ("", "/health"),
            ("", ""),
        ] {
            check(prefix, rest, Other);
        }
    }

    #[test]
    fn any_key_has_a_bounded_prefix() {
        let (mut rng, long) = (TestRng::new(1), "x".repeat(400));
        let parts = ["/", "/", "/", "leases", "masterleases", "pods", "a.io", ".", "::1", &long];
        for _ in 0..20_000 {
            let key = String::from_iter((0..rng.below(40)).map(|_| parts[rng.below(10) as usize]));
            let prefix = locate(key.as_bytes()).0;
            assert!(prefix.len() <= KEY_BYTES_MAX && prefix.last().is_none_or(|it| *it == b'/'));
        }
    }
}
