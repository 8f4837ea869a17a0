// System calls on sockets. A socket leads to another process, or to a part of the world that answers at once.

import Glibc
import InterceptedCalls
import Workloads

extension CallArguments {
    /// The path in a `sockaddr_un`.
    fileprivate func socketPath(_ index: Int) -> String {
        String(decoding: buffer(index, count: 110).dropFirst(2).prefix { $0 != 0 }, as: UTF8.self)
    }
}

extension SimulatedProcess {
    /// The offset of the descriptors in a control message.
    private static let controlHeaderBytes: Int = MemoryLayout<cmsghdr>.size

    func answerAboutSockets(_ call: InterceptedCall, _ given: CallArguments) throws(Failure) -> Int? {
        switch call {
        case .socket:
            let socket = SocketEnd()
            socket.isBlocking = given.int(1) & Int32(SOCK_NONBLOCK.rawValue) == 0
            return add(OpenFile(socket: socket))
        case .socketpair:
            let (one, other): (OpenFile, OpenFile) = SocketEnd.pair()
            given.pointer(3)?.update(from: [Int32(add(one)), Int32(add(other))], count: 2)
        case .connect: try connect(try socket(given.int(0)), to: given.socketPath(1))
        case .bind:
            guard origin.kind == .runner || self === host.volumeServer?.process else { throw Failure(EACCES) }
            let socket: SocketEnd = try socket(given.int(0))
            try createSocketFile(at: given.socketPath(1)).listener = socket
            socket.owner = id
        case .listen: break
        case .accept4:
            let listener: SocketEnd = try socket(given.int(0))
            guard !listener.backlog.isEmpty else { throw Failure(EAGAIN) }
            given.pointer(2, to: socklen_t.self)?.pointee = 0
            return add(listener.backlog.removeFirst())
        case .shutdown: try socket(given.int(0)).close()
        case .setsockopt:
            guard given.int(1) == SOL_SOCKET, given.int(2) == SO_RCVTIMEO,
                let time = given.pointer(3, to: timeval.self)?.pointee
            else { break }
            try socket(given.int(0)).timeoutMilliseconds = time.tv_sec * 1_000 + time.tv_usec / 1_000
        // This is SO_PEERCRED, whose result is a process, a user and a group.
        case .getsockopt where given.int(2) == 17:
            given.pointer(3)?.update(from: [try socket(given.int(0)).peer?.owner ?? 0, 0, 0], count: 3)
        case .getsockopt:
            guard given.int(2) == SO_RCVTIMEO else { throw Failure(ENOPROTOOPT) }
            let seconds: Int = try socket(given.int(0)).timeoutMilliseconds / 1_000
            given.pointer(3)?.pointee = timeval(tv_sec: seconds, tv_usec: 0)
        case .send:
            return try send(.init(bytes: ArraySlice(given.buffer(1, count: given[2]))), by: given.int(0))
        case .recv: return try receive(from: given.int(0), into: given.buffer(1, count: given[2])).count
        case .sendmsg, .recvmsg:
            guard let header = given.pointer(1, to: msghdr.self) else { throw Failure(EINVAL) }
            return try call == .sendmsg ? send(header, by: given.int(0)) : receive(header, from: given.int(0))
        case .poll:
            return poll(.init(start: given.pointer(0), count: given[1]), milliseconds: Int(given.int(2)))
        default: return nil
        }
        return 0
    }

    private func socket(_ descriptor: Int32) throws(Failure) -> SocketEnd {
        guard let socket = try file(descriptor).socket else { throw Failure(ENOTSOCK) }
        return socket
    }

    func connect(_ socket: SocketEnd, to path: String) throws(Failure) {
        guard path != DomainWorld.paths.topicsSocket else {
            socket.service = .node
            return
        }
        guard let listener = try find(path).inode.listener, !listener.isEnded else {
            throw Failure(ECONNREFUSED)
        }
        let accepted: SocketEnd = socket.makePeer()
        (socket.owner, accepted.owner, accepted.isBlocking) = (id, listener.owner, false)
        if listener.owner != host.volumeServer?.process?.id {
            socket.submission = OrderSubmission(by: origin)
        }
        accepted.submission = socket.submission
        listener.backlog.append(OpenFile(socket: accepted))
    }

    private func send(_ given: SocketEnd.Message, by descriptor: Int32) throws(Failure) -> Int {
        let socket: SocketEnd = try socket(descriptor)
        var message: SocketEnd.Message = given
        if let submission = socket.submission {
            world.observe(&message.bytes, of: submission, sentBy: self)
            guard !isKilled else { throw Failure(EIO) }
        }
        if socket.isRemote {
            try mayLag(oneIn: 80)
            if world.losesMessage(of: host) { socket.close() }
        }
        guard !socket.isEnded else { throw Failure(EPIPE) }
        if socket.service == nil {
            socket.peer?.inbox.append(message)
        } else {
            world.serve(message, at: socket, for: self)
        }
        return given.bytes.count
    }

    private func receive(from descriptor: Int32, into buffer: UnsafeMutableRawBufferPointer) throws(Failure)
        -> (count: Int, files: [OpenFile])
    {
        let socket: SocketEnd = try socket(descriptor)
        let timeout: Int =
            !socket.isBlocking ? 0 : socket.timeoutMilliseconds == 0 ? -1 : socket.timeoutMilliseconds
        guard wait(milliseconds: timeout, until: { socket.hasInput }) else { throw Failure(EAGAIN) }
        guard !isKilled, let message = socket.inbox.first else { return (0, []) }
        let count: Int = min(buffer.count, message.bytes.count)
        message.bytes.prefix(count).withUnsafeBytes { buffer.copyMemory(from: $0) }
        socket.inbox[0].bytes.removeFirst(count)
        if socket.inbox[0].bytes.isEmpty { socket.inbox.removeFirst() }
        return (count, message.files)
    }

    private func send(_ header: UnsafeMutablePointer<msghdr>, by descriptor: Int32) throws(Failure) -> Int {
        let part: iovec = header.pointee.msg_iov.pointee
        var message = SocketEnd.Message(
            bytes: ArraySlice(UnsafeRawBufferPointer(start: part.iov_base, count: part.iov_len)))
        if let control = header.pointee.msg_control {
            let end: Int = control.load(as: cmsghdr.self).cmsg_len
            for offset in stride(from: SimulatedProcess.controlHeaderBytes, to: end, by: 4) {
                message.files.append(try file(control.load(fromByteOffset: offset, as: Int32.self)))
            }
        }
        return try send(message, by: descriptor)
    }

    private func receive(_ header: UnsafeMutablePointer<msghdr>, from descriptor: Int32) throws(Failure)
        -> Int
    {
        let part: iovec = header.pointee.msg_iov.pointee
        let (count, files): (Int, [OpenFile]) = try receive(
            from: descriptor, into: .init(start: part.iov_base, count: part.iov_len))
        let length: Int = SimulatedProcess.controlHeaderBytes + 4 * files.count
        header.pointee.msg_controllen = files.isEmpty ? 0 : length
        var control = cmsghdr()
        (control.cmsg_len, control.cmsg_level, control.cmsg_type) = (length, SOL_SOCKET, Int32(SCM_RIGHTS))
        header.pointee.msg_control.storeBytes(of: control, as: cmsghdr.self)
        for (index, file) in files.enumerated() {
            header.pointee.msg_control.storeBytes(
                of: Int32(add(file)), toByteOffset: SimulatedProcess.controlHeaderBytes + 4 * index,
                as: Int32.self)
        }
        return count
    }

    private func poll(_ sources: UnsafeMutableBufferPointer<pollfd>, milliseconds: Int) -> Int {
        func isReady(_ source: pollfd) -> Bool {
            guard let file = files[source.fd] else { return isKilled }
            // A simulated socket always has room.
            return file.process?.exitCode != nil || Int32(source.events) & POLLOUT != 0
                || (Int32(source.events) & POLLIN == 0 ? file.socket?.isEnded : file.socket?.hasInput) == true
        }
        wait(milliseconds: milliseconds) { sources.contains(where: isReady) }
        for (index, source) in sources.enumerated() {
            sources[index].revents = isReady(source) ? Int16(POLLIN) | source.events & Int16(POLLOUT) : 0
        }
        return sources.count(where: isReady)
    }
}
