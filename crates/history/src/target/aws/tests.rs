//! Settings that are resolved or rejected without a request. `tests/it/process/history_s3.rs` has
//! those that need servers.

use super::*;

const KEYS: &str = "AWS_ACCESS_KEY_ID=id,AWS_SECRET_ACCESS_KEY=key";

fn env(variables: &str) -> Env {
    let pairs = variables.split(',').filter_map(|pair| pair.split_once('='));
    Env::new(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())))
}

#[test]
fn client_rejects_invalid_settings() {
    let error = |bucket, variables: &str| {
        client(bucket, &env(variables), RetryConfig::default()).err().unwrap_or_default()
    };
    assert_eq!(error("b", &format!("{KEYS},AWS_REGION=,AWS_ENDPOINT_URL=,AWS_PROFILE=gone")), "");
    assert!(error("a b", KEYS).contains("bucket"));
    for (variables, why) in [
        ("", "no credentials"),
        ("AWS_ACCESS_KEY_ID=,AWS_SECRET_ACCESS_KEY=", "no credentials"),
        ("AWS_ACCESS_KEY_ID=id", "secret is missing"),
        ("AWS_ACCESS_KEY_ID=id\n,AWS_SECRET_ACCESS_KEY=key", "a line's end"),
        ("AWS_ENDPOINT_URL=127.0.0.1:1", "no URL"),
        ("AWS_ENDPOINT_URL=http://127.0.0.1:99999", "no URL"),
        ("AWS_ENDPOINT_URL_STS=a b", "no URL"),
        ("AWS_PROFILE=gone", "neither of the shared files"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE=token", "needs AWS_ROLE_ARN"),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI=http://example.invalid/", "must use https"),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE=IPv5", "not IPv4 or IPv6"),
        (
            "AWS_METADATA_ENDPOINT=http://127.0.0.1:1,AWS_EC2_METADATA_DISABLED=TRUE",
            "no credentials",
        ),
        ("AWS_SERVER_SIDE_ENCRYPTION=kms", "is AES256, aws:kms"),
        ("AWS_SSE_KMS_KEY_ID=k", "needs AWS_SERVER_SIDE_ENCRYPTION=aws:kms"),
        ("AWS_SERVER_SIDE_ENCRYPTION=AES256,AWS_SSE_CUSTOMER_KEY_BASE64=AAAA", "=sse-c"),
        ("HTTPS_PROXY=socks5://127.0.0.1:1", "HTTPS_PROXY"),
    ] {
        assert!(error("b", variables).contains(why), "{variables}: {}", error("b", variables));
    }
}

#[test]
fn choose_resolves_the_addresses_of_the_agents() {
    for (variables, wanted) in [
        ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/v2/x", format!("http://{ECS_AGENT}/v2/x")),
        ("AWS_EC2_METADATA_DISABLED=false", METADATA_IPV4.to_owned()),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE=IPv6", METADATA_IPV6.to_owned()),
    ] {
        let Ok(Choice::Source(
            Source::Container { url, .. } | Source::Instance { endpoint: url, .. },
        )) = choose(&env(variables), Ok(Profile::default()))
        else {
            panic!("{variables}")
        };
        assert_eq!(url, wanted);
    }
}

#[test]
fn profile_merges_both_files() {
    let home = tempfile::tempdir().unwrap();
    let config = "[default]\nregion = r0\n[profile  work] # note\r\nRegion=r1 ; note\r\n\
                  aws_access_key_id = old\nservices = own\ns3 =\n  region = nested\n\
                  [services own]\ns3 =\n  endpoint_url = http://127.0.0.1:1\n\
                  [profile sso]\nsso_session = x\n";
    let credentials = "[work]\naws_access_key_id = new\naws_secret_access_key = a#b=\n";
    std::fs::create_dir(home.path().join(".aws")).unwrap();
    std::fs::write(home.path().join(".aws/config"), config).unwrap();
    std::fs::write(home.path().join(".aws/credentials"), credentials).unwrap();
    let load = |more: &str| {
        let env = env(&format!("HOME={},{more}", home.path().display()));
        let profile = Profile::load(&env).unwrap();
        let settings = settings(&env, &profile);
        let found = [Setting::Region, Setting::Endpoint].map(|it| settings.get_config_value(&it));
        (profile.keys(), found.map(Option::unwrap_or_default))
    };
    let (keys, found) = load("AWS_PROFILE=work");
    let keys = keys.unwrap().unwrap();
    assert_eq!([&keys.key_id, &keys.secret_key], ["new", "a#b="]);
    assert_eq!(found, ["r1", "http://127.0.0.1:1"]);
    assert_eq!(load("").1[0], "r0");
    assert_eq!(load("AWS_DEFAULT_REGION=r2").1[0], "r2");
    assert!(load("AWS_PROFILE=sso").0.unwrap_err().contains("sso_session is not supported"));
}
