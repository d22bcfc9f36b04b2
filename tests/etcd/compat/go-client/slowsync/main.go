// Command slowsync runs a program, and delays each of its calls of fsync and fdatasync. It needs Linux 5.5.
//
//	slowsync -delay 2ms PROGRAM ARGUMENT...
//
// The program keeps this process's id. A seccomp filter hands its syncs to a child, which lets them go on after the
// delay. No other system call is stopped, as it would be under ptrace.
package main

import (
	"flag"
	"log"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// childListener is the descriptor on which the child receives the syncs.
const childListener = 3

var (
	delay   = flag.Duration("delay", 2*time.Millisecond, "delay of each sync")
	isChild = flag.Bool("child", false, "delay the syncs of the parent; for slowsync's own use")
)

// notification is the kernel's struct seccomp_notif.
type notification struct {
	id uint64
	_  [72]byte
}

// response is the kernel's struct seccomp_notif_resp.
type response struct {
	id    uint64
	_     [12]byte
	flags uint32
}

// The filter belongs to one thread, and that one must execute the program.
func init() {
	runtime.LockOSThread()
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// installFilter returns the listener for the syncs of this thread and of all that it starts.
func installFilter() *os.File {
	const load, ifEqual, finish = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ, unix.BPF_RET
	filter := []unix.SockFilter{
		{Code: load}, // The number of the system call is at offset 0.
		{Code: ifEqual, K: unix.SYS_FSYNC, Jt: 2},
		{Code: ifEqual, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: finish, K: unix.SECCOMP_RET_ALLOW},
		{Code: finish, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	must(unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW
	listener, _, failure := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if failure != 0 {
		log.Fatalf("cannot install a seccomp filter: %v", failure)
	}
	return os.NewFile(listener, "listener")
}

// control makes one request of the listener. False if it was interrupted, or if the sync was: then that comes again.
func control(request uintptr, argument unsafe.Pointer) bool {
	_, _, failure := unix.Syscall(unix.SYS_IOCTL, childListener, request, uintptr(argument))
	if failure != 0 && failure != unix.EINTR && failure != unix.ENOENT {
		log.Fatal(failure)
	}
	return failure == 0
}

// delaySyncs runs until the parent ends. Syncs that overlap are delayed at the same time.
func delaySyncs() {
	for {
		var sync notification
		if !control(unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&sync)) {
			continue
		}
		go func() {
			// Go's timers round up to milliseconds.
			left := unix.NsecToTimespec(delay.Nanoseconds())
			for unix.Nanosleep(&left, &left) == unix.EINTR {
			}
			control(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&response{id: sync.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}))
		}()
	}
}

func main() {
	flag.Parse()
	if *isChild {
		delaySyncs()
	}
	if flag.NArg() == 0 {
		flag.Usage()
		os.Exit(2)
	}
	program, err := exec.LookPath(flag.Arg(0))
	must(err)
	child := exec.Command("/proc/self/exe", "-child", "-delay", delay.String())
	child.ExtraFiles, child.Stderr = []*os.File{installFilter()}, os.Stderr
	child.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(child.Start())
	must(syscall.Exec(program, flag.Args(), os.Environ()))
}
