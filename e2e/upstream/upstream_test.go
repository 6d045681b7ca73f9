package main

import (
	"fmt"
	"strings"
	"testing"
)

func TestNewestReleasesIncludePreReleases(t *testing.T) {
	versions := "v3.4.9 v3.5.9 v3.5.37 v3.6.0-rc.1 v3.6.0 v3.8.0-alpha.0 v3.10.0-rc.0"
	if got := fmt.Sprint(newestReleases(strings.Fields(versions))); got != "[3.5.37 3.6.0 3.8.0-alpha.0 3.10.0-rc.0]" {
		t.Error(got)
	}
}

func TestProtoFilesGiveMethodsAndFields(t *testing.T) {
	found := surface{}
	found.addProto(`syntax = "proto3"; service KV { rpc Put(A) returns (B) {} } // message C { x = 9;
		message A { bytes key = 1; bool lazy = 2 [(version)="3.8"]; }`)
	if got := fmt.Sprint(found); got != "map[RPCs:[KV.Put] fields:[A.key = 1 A.lazy = 2]]" {
		t.Error(got)
	}
}
