//! The engine's backpressure on applying entries, as metrics and the log show it.

use super::daemon::members;

const STALLED: &str = "rusd_engine_write_stalled";
const WARNING: &str = "applying is stalled until the engine has written its memtables";

#[tokio::test]
async fn write_stall_shows_while_it_lasts_and_loses_no_put() {
    // An eighth of the limit is for memtables.
    let mut member = members(1, &["--memory-limit=128Mi"]).remove(0);
    let switch = member.data_dir().with_extension("hang");
    member.run(&format!("engine-commit=return(hang {})", switch.display())).await;
    assert_eq!(member.metric(STALLED).await.as_deref(), Some("0"));
    std::fs::write(&switch, "").unwrap();
    let puts = async {
        for _ in 0..20 {
            member.put_bytes("k", 1 << 20).await.unwrap();
        }
    };
    let stalled_seconds = async || {
        let seconds = member.metric("rusd_engine_write_stall_seconds_total").await;
        seconds.unwrap().parse::<f64>().unwrap()
    };
    let observer = async {
        member.measures(STALLED, "1").await;
        member.until("a stall of 2 s", async || stalled_seconds().await >= 2.0).await;
        member.logged(WARNING).await;
        std::fs::remove_file(&switch).unwrap();
    };
    tokio::join!(puts, observer);
    member.measures(STALLED, "0").await;
    assert_eq!(member.log().matches(WARNING).count(), 1, "{}", member.log());
    assert_eq!(member.status().await.header.unwrap().revision, 21);
}
