package cluster

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// socketID is Linux's struct inet_diag_sockid. Its ports and addresses are in network byte order.
type socketID struct {
	LocalPort     [2]byte
	RemotePort    [2]byte
	LocalAddress  [16]byte
	RemoteAddress [16]byte
	Interface     uint32
	Cookie        uint64
}

// socketRequest is a netlink message with a struct inet_diag_req_v2.
type socketRequest struct {
	Header   unix.NlMsghdr
	Family   uint8
	Protocol uint8
	_        [2]byte
	States   uint32
	ID       socketID
}

// socketReply is a netlink message with a struct inet_diag_msg.
type socketReply struct {
	Header unix.NlMsghdr
	_      [4]byte
	ID     socketID
	_      [4]uint32
	Inode  uint32
}

// findCaller returns the member whose process holds the other end of a connection over loopback.
func findCaller(connection net.Conn, processes map[int]*Member) (*Member, error) {
	inode, err := socketInode(connection.RemoteAddr().(*net.TCPAddr), connection.LocalAddr().(*net.TCPAddr))
	if err != nil {
		return nil, fmt.Errorf("looking up the caller's socket: %w", err)
	}
	socket := fmt.Sprintf("socket:[%d]", inode)
	for pid, member := range processes {
		// A process that has exited has no descriptors.
		descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
		for _, descriptor := range descriptors {
			if target, _ := os.Readlink(descriptor); target == socket {
				return member, nil
			}
		}
	}
	return nil, errors.New("the caller has closed its socket")
}

// socketInode asks sock_diag(7) for one TCP socket. /proc/net/tcp has the same facts, but takes seconds to read on a
// busy machine.
func socketInode(local, remote *net.TCPAddr) (uint32, error) {
	const anyCookie = ^uint64(0)
	request := socketRequest{Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, ID: socketID{Cookie: anyCookie}}
	request.Header = unix.NlMsghdr{
		Len:   uint32(binary.Size(request)),
		Type:  unix.SOCK_DIAG_BY_FAMILY,
		Flags: unix.NLM_F_REQUEST,
	}
	binary.BigEndian.PutUint16(request.ID.LocalPort[:], uint16(local.Port))
	binary.BigEndian.PutUint16(request.ID.RemotePort[:], uint16(remote.Port))
	copy(request.ID.LocalAddress[:], local.IP.To4())
	copy(request.ID.RemoteAddress[:], remote.IP.To4())

	descriptor, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return 0, err
	}
	netlink := os.NewFile(uintptr(descriptor), "sock_diag")
	defer netlink.Close()
	if err := binary.Write(netlink, binary.NativeEndian, request); err != nil {
		return 0, err
	}
	// The kernel's error message quotes the request, so it is long enough to be read as a reply.
	var reply socketReply
	if err := binary.Read(netlink, binary.NativeEndian, &reply); err != nil {
		return 0, err
	}
	if reply.Header.Type != unix.SOCK_DIAG_BY_FAMILY {
		return 0, errors.New("sock_diag knows no such socket")
	}
	return reply.Inode, nil
}
