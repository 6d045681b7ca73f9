//go:build !linux

package filedamage

import "os"

func mountSmall(string, string, bool) error { return os.ErrPermission }

func unmountSmall(string) {}
