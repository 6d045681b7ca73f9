"""Torn and reordered writes: starts rusd and etcd on states in which a power cut may leave a member's disk.

A scenario (`single`, `cluster`) runs a member under strace while clients write (`workload`), and may damage its store
(`corruption`). `crashes` then replays its system calls (`strace`, `replay`) into a model of a disk (`disk`). At some of
them (`points`) it draws a crash state, writes it to a directory (`directory`), and has servers start on it (`verify`,
`server`).
"""
