//! `rusd du`.

use super::command::rusd;
use super::daemon::single;

#[tokio::test]
async fn du_has_a_row_for_the_keys_outside_the_prefixes_of_each_level() {
    let member = single("").await;
    for (key, bytes) in [("orders.1", 900), ("orders.2", 900), ("/a/b/c", 100), ("/a/d", 1)] {
        member.put_bytes(key, bytes).await.unwrap();
    }
    let output = rusd(["du", &format!("--endpoints=127.0.0.1:{}", member.client_port)], &[]);
    let table = output.expect(0, "(all)").text.lines().skip_while(|row| !row.ends_with("(all)"));
    let rows = table.map_while(|row| {
        Some(format!("{} {}", row.split_whitespace().next()?, row.rsplit("  ").next()?))
    });
    let expected = ["4 (all)", "2 (other keys)", "2 /a/", "1 /a/b/", "1 (other keys)"];
    assert_eq!(Vec::from_iter(rows), expected);
}
