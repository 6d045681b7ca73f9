"""MinIO from conda-forge, as the bucket of the page "After the loss of a site"."""

PACKAGE = "minio-server=2025.01.20.14.49.07"
BUCKET = "backups"
PORT = 9000
USER, PASSWORD = "tester", "open-sesame"
# The server's variables, as words for `env`.
SETTINGS = [f"MINIO_ROOT_USER={USER}", f"MINIO_ROOT_PASSWORD={PASSWORD}", "MINIO_BROWSER=off", "MINIO_UPDATE=off"]


def client_settings(host: str) -> str:
    """The text of the page's bucket.env."""
    return (
        f"AWS_ENDPOINT_URL=http://{host}:{PORT}\nAWS_ACCESS_KEY_ID={USER}\nAWS_SECRET_ACCESS_KEY={PASSWORD}\n"
        "AWS_EC2_METADATA_DISABLED=true\n"
    )
