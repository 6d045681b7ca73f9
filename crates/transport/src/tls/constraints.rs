//! Name constraints: what an authority may sign for.

use std::net::Ipv4Addr;
use x509_parser::extensions::{GeneralSubtree, NameConstraints};
use x509_parser::prelude::{GeneralName, X509Certificate};

type Trees<'a> = Option<Vec<GeneralSubtree<'a>>>;

fn bases<'a>(trees: &'a Trees<'a>) -> impl Iterator<Item = &'a GeneralName<'a>> + Clone {
    trees.iter().flatten().map(|tree| &tree.base)
}

/// Whether they are of kinds that Go knows.
pub(super) fn are_known(constraints: &NameConstraints<'_>) -> bool {
    let mut all =
        bases(&constraints.permitted_subtrees).chain(bases(&constraints.excluded_subtrees));
    all.all(|base| {
        matches!(
            base,
            GeneralName::DNSName(_)
                | GeneralName::IPAddress(_)
                | GeneralName::RFC822Name(_)
                | GeneralName::URI(_)
        )
    })
}

/// Checks the names of each certificate against those behind it in `chain`.
pub(super) fn check(chain: &[&X509Certificate<'_>]) -> Result<(), String> {
    for (at, authority) in chain.iter().enumerate() {
        let unreadable = |_| "its name constraints cannot be read".to_owned();
        let Some(constraints) = authority.name_constraints().map_err(unreadable)? else { continue };
        for certificate in &chain[..at] {
            let names = certificate.subject_alternative_name().map_err(unreadable)?;
            for name in names.iter().flat_map(|names| &names.value.general_names) {
                check_name(name, constraints.value)?;
            }
        }
    }
    Ok(())
}

/// A name must be in one of the permitted trees of its kind, if there are any, and in none that is
/// excluded. DEVIATION: mail addresses and URIs count as being in no permitted tree and in all
/// excluded ones; no etcd certificate has them.
fn check_name(name: &GeneralName<'_>, constraints: &NameConstraints<'_>) -> Result<(), String> {
    let of_kind =
        |base: &&GeneralName<'_>| std::mem::discriminant(*base) == std::mem::discriminant(name);
    let mut permitted = bases(&constraints.permitted_subtrees).filter(of_kind).peekable();
    let is_free = permitted.peek().is_none();
    if !is_free && !permitted.any(|base| is_within(name, base).unwrap_or(false)) {
        return Err(format!("{} is not permitted by any constraint", shown(name)));
    }
    let mut excluded = bases(&constraints.excluded_subtrees).filter(of_kind);
    match excluded.find(|base| is_within(name, base).unwrap_or(true)) {
        Some(base) => {
            Err(format!("{} is excluded by constraint {:?}", shown(name), shown_base(base)))
        }
        None => Ok(()),
    }
}

fn shown(name: &GeneralName<'_>) -> String {
    match name {
        GeneralName::DNSName(name) => format!("DNS name {name:?}"),
        GeneralName::IPAddress(address) => match <[u8; 4]>::try_from(*address) {
            Ok(four) => format!("IP address \"{}\"", Ipv4Addr::from(four)),
            Err(_) => format!("IP address {address:02x?}"),
        },
        other => other.to_string(),
    }
}

fn shown_base(base: &GeneralName<'_>) -> String {
    match base {
        GeneralName::DNSName(name) => (*name).to_owned(),
        GeneralName::IPAddress([a, b, c, d, mask @ ..]) if mask.len() == 4 => {
            let bits: u32 = mask.iter().map(|byte| byte.count_ones()).sum();
            format!("{a}.{b}.{c}.{d}/{bits}")
        }
        other => other.to_string(),
    }
}

/// `None` where it cannot be told.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    match (name, base) {
        (GeneralName::DNSName(name), GeneralName::DNSName(base)) => {
            let (name, base) = (name.to_ascii_lowercase(), base.to_ascii_lowercase());
            let below = if base.starts_with('.') { base.clone() } else { format!(".{base}") };
            Some(base.is_empty() || name == base || name.ends_with(&below))
        }
        (GeneralName::IPAddress(address), GeneralName::IPAddress(base)) => {
            let (net, mask) = base.split_at(base.len() / 2);
            let is_in = address.iter().zip(net).zip(mask).all(|((a, n), m)| a & m == n & m);
            Some(address.len() == net.len() && net.len() == mask.len() && is_in)
        }
        _ => None,
    }
}
