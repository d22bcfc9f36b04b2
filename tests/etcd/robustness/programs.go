package main

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// program returns the path of the server under test.
func (o options) program() string {
	if o.isEtcd {
		return filepath.Join(o.programs, "etcd")
	}
	return filepath.Join(o.programs, "kvorum")
}

// releasedProgram returns the path of the server of the last release.
func (o options) releasedProgram() string {
	return filepath.Join(o.release, "kvorum")
}

// findProgram fills in the folder of the server under test, unless the command line has named one.
func (o *options) findProgram() (err error) {
	switch {
	case o.programs != "":
		o.programs, err = filepath.Abs(o.programs)
	case o.isEtcd:
		o.programs, err = o.folderFrom("tests/etcd/compat/fetch-etcd")
	default:
		o.programs, err = filepath.Abs(filepath.Join(o.targetFolder(), "debug"))
	}
	if err != nil {
		return err
	}
	_, err = exec.LookPath(o.program())
	return err
}

// findRelease fills in the folder of the last release, unless the command line has named one.
func (o *options) findRelease() (err error) {
	if o.release != "" {
		o.release, err = filepath.Abs(o.release)
	} else {
		o.release, err = o.folderFrom("tests/operator/upgrade/release")
	}
	if err != nil {
		return err
	}
	_, err = exec.LookPath(o.releasedProgram())
	return err
}

// folderFrom runs a script of the repository that builds programs, and returns the folder that it prints.
func (o options) folderFrom(script string) (string, error) {
	command := exec.Command(filepath.Join(o.root, script))
	command.Stderr = os.Stderr
	output, err := command.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w", script, err)
	}
	return strings.TrimSpace(string(output)), nil
}

func (o options) targetFolder() string {
	return cmp.Or(os.Getenv("CARGO_TARGET_DIR"), filepath.Join(o.root, "target"))
}
