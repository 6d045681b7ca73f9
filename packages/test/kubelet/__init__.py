"""Tests on a real kubelet, which runs in a QEMU guest because it changes kernel-wide settings."""
