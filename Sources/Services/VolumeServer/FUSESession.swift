// The threads that read the kernel's requests from /dev/fuse, and write the replies.
//
// Theory of operation
//
//   Any idle thread takes the next request, and applies it under a lock, so changes have a single order. The same thread then makes
//   the request's blocking call without the lock, which is faster than waking another thread. One thread always remains free for
//   new requests. If that would take too many threads, the call is queued for the next thread that finishes a blocking call. The
//   queue is bounded by the requests that the kernel has in progress.
//
//   A reply that has to wait for a synchronous copy takes no thread. `VolumeJournals` stores the reply until its barrier is passed.

import CVolumeServer
import Glibc
import Synchronization
import SystemIO
import VolumeServerLogic

final class FUSESession: JournaledRequestHandler, @unchecked Sendable {
    private struct Job: Sendable {
        let request: UInt64
        let thread: UInt32
        let call: BlockingCall
        let barrier: SyncBarrier?
        /// The reply, if it doesn't depend on the call.
        var message: [UInt8]?
    }

    private struct Threads {
        var count: Int = 1
        var blocked: Int = 0
        var queue: [Job] = []
    }

    /// The state of one thread.
    private struct Worker: ~Copyable {
        let readsRequests: Bool
        var reply: FUSEReply = FUSEReply()
        /// The thread's file system IDs, or nil while the thread still has the IDs that it inherited.
        var identity: (user: UInt32, group: UInt32)?
    }

    private static let threadsMaximum: Int = 17

    private let device: Int32
    private let files: ServedFileSystem
    private let filesLock: Mutex<Void> = Mutex(())
    /// Held while deleted files are being closed, which frees their blocks.
    private let deletionLock: Mutex<Void> = Mutex(())
    private let threads: Mutex<Threads> = Mutex(Threads())
    /// Set before the first request is read.
    var supervisor: SyncSupervisor?

    /// Negotiates the protocol on a device that has just been mounted.
    init(device: Int32, root: Int32) throws(SystemError) {
        self.device = device
        files = try ServedFileSystem(root: root)
        let buffer: UnsafeMutableRawBufferPointer = .allocate(
            byteCount: FUSELimits.messageBytes, alignment: 8)
        defer { buffer.deallocate() }
        guard let request = try receive(into: buffer), case .initialize(let offer) = request.operation,
            offer.major == 7, offer.features.isSuperset(of: .required)
        else { throw SystemError("negotiate the FUSE protocol", code: EPROTONOSUPPORT) }
        var reply = FUSEReply()
        reply.appendAcceptance(of: offer, pageBytes: Int(getpagesize()))
        send(reply.finish(answering: request.id))
    }

    func start() throws(SystemError) { try startThread(named: "requests", serve) }

    func withObservers<Value: Sendable>(_ body: (inout VolumeObservers) -> Value) -> Value {
        filesLock.withLock { _ in body(&files.observers) }
    }

    func withJournals<Value: Sendable>(_ body: (VolumeJournals) -> Value) -> Value {
        filesLock.withLock { _ in body(files.journals) }
    }

    func send(_ replies: [WaitingReply]) { for reply in replies { reply.message.withUnsafeBytes(send) } }

    func fail(_ replies: [WaitingReply]) {
        var failure = FUSEReply()
        for reply in replies { send(failure.finish(answering: reply.request, error: EINTR)) }
    }

    /// Applies requests that a freeze has parked, on a thread that doesn't read new requests.
    func replay(_ requests: [[UInt8]]) {
        var worker = Worker(readsRequests: false)
        for bytes in requests {
            bytes.withUnsafeBytes { if let request = FUSERequest(decoding: $0) { handle(request, &worker) } }
        }
    }

    /// Makes the kernel forget what it has cached of a volume, apart from files that are still in use.
    func dropCachedFiles(ofVolume name: String) {
        var reply = FUSEReply()
        send(reply.invalidation(of: FUSEName(name.utf8CString), in: FUSENodeTable.root))
    }

    // MARK: Requests

    @Sendable private func serve() {
        let buffer: UnsafeMutableRawBufferPointer = .allocate(
            byteCount: FUSELimits.messageBytes, alignment: 8)
        var worker = Worker(readsRequests: true)
        while true {
            do {
                if let request = try receive(into: buffer) { handle(request, &worker) }
            } catch { VolumeServer.exit(because: "cannot read from /dev/fuse: \(error)") }
        }
    }

    private func receive(into buffer: UnsafeMutableRawBufferPointer) throws(SystemError) -> FUSERequest? {
        let count: Int = read(device, buffer.baseAddress, buffer.count)
        // ENOENT means that the request was withdrawn.
        if count < 0, errno == EINTR || errno == ENOENT { return nil }
        try succeeding(count, "read")
        return FUSERequest(decoding: UnsafeRawBufferPointer(rebasing: buffer[..<count]))
    }

    /// A failure is ignored. It means that the kernel no longer waits for the reply, or no longer caches the notification's subject.
    private func send(_ message: UnsafeRawBufferPointer) {
        _ = write(device, message.baseAddress, message.count)
    }

    private func handle(_ request: FUSERequest, _ worker: inout Worker) {
        let (user, group) = (request.caller.user, request.caller.group)
        if request.operation.allocatesSpace, worker.identity?.user != user || worker.identity?.group != group
        {
            mesh_set_file_system_ids(user, group)
            worker.identity = (user, group)
        }
        var deleted: [Int32] = []
        var (result, barrier) = apply(request, &worker.reply, &deleted)
        if case .failure(let error) = result, error.code == ENOSPC || error.code == EDQUOT {
            // The program may just have deleted a file to make room, and the file's blocks may not be free yet.
            deletionLock.withLock { _ in }
            (result, barrier) = apply(request, &worker.reply, &deleted)
        }
        switch result {
        case .failure(let error): send(worker.reply.finish(answering: request.id, error: error.code))
        case .success(.nothing): break
        case .success(.reply):
            send(
                worker.reply.finish(answering: request.id), behind: barrier, request: request.id,
                thread: request.caller.thread)
        case .success(.blocking(let call)):
            var job = Job(request: request.id, thread: request.caller.thread, call: call, barrier: barrier)
            if case .syncDirectories = call {
                job.message = Array(worker.reply.finish(answering: request.id))
            }
            if worker.readsRequests {
                performOrQueue(job, &worker.reply)
            } else {
                answer(job, with: perform(job, &worker.reply))
            }
        }
        if !deleted.isEmpty { closeDeletedFiles(deleted, &worker) }
    }

    private func apply(_ request: FUSERequest, _ reply: inout FUSEReply, _ deleted: inout [Int32])
        -> (Result<ServedFileSystem.Remainder, SystemError>, SyncBarrier?)
    {
        filesLock.withLock { _ in
            defer {
                deleted += files.nodes.closeUnused()
                if files.hasUnreportedStatus {
                    files.hasUnreportedStatus = false
                    var notification = FUSEReply()
                    send(notification.invalidation(ofStatus: request.node))
                }
            }
            do throws(SystemError) {
                return (.success(try files.apply(request, reply: &reply)), files.barrier.take())
            } catch {
                return (.failure(error), nil)
            }
        }
    }

    private func send(
        _ message: UnsafeRawBufferPointer, behind barrier: SyncBarrier?, request: UInt64, thread: UInt32
    ) {
        if let barrier,
            withJournals({ $0.holdBack(message, behind: barrier, request: request, thread: thread) })
        {
            return
        }
        send(message)
    }

    private func answer(_ job: Job, with message: UnsafeRawBufferPointer) {
        guard let prepared = job.message else {
            return send(message, behind: job.barrier, request: job.request, thread: job.thread)
        }
        prepared.withUnsafeBytes { send($0, behind: job.barrier, request: job.request, thread: job.thread) }
    }

    // MARK: Blocking calls

    private func performOrQueue(_ job: Job, _ reply: inout FUSEReply) {
        let mayBlock: Bool = threads.withLock { threads in
            guard reserveThread(in: &threads) else {
                threads.queue.append(job)
                return false
            }
            return true
        }
        if mayBlock { performQueuedJobs(after: job, &reply) }
    }

    private func closeDeletedFiles(_ descriptors: [Int32], _ worker: inout Worker) {
        let isReserved: Bool = deletionLock.withLock { _ in
            defer { for descriptor in descriptors { close(descriptor) } }
            return worker.readsRequests && threads.withLock { reserveThread(in: &$0) }
        }
        if isReserved { performQueuedJobs(after: nil, &worker.reply) }
    }

    /// Counts the calling thread as blocked, provided that another thread is free for new requests or can be started.
    private func reserveThread(in threads: inout Threads) -> Bool {
        if threads.blocked + 1 == threads.count {
            if threads.count < FUSESession.threadsMaximum, (try? start()) != nil {
                threads.count += 1
            } else if threads.blocked > 0 {
                return false
            }
        }
        threads.blocked += 1
        return true
    }

    /// Performs `first` and then the queued jobs, and counts the calling thread as free again.
    private func performQueuedJobs(after first: Job?, _ reply: inout FUSEReply) {
        var next: Job? = first ?? takeJobOrFreeThread()
        while let job = next {
            let message: UnsafeRawBufferPointer = perform(job, &reply)
            // The thread counts as free before it replies, or the program's next sync would start another thread.
            next = takeJobOrFreeThread()
            answer(job, with: message)
        }
    }

    /// Makes the job's call, and returns the reply's message.
    private func perform(_ job: Job, _ reply: inout FUSEReply) -> UnsafeRawBufferPointer {
        do { try job.call.perform(&reply) } catch {
            // All programs share the descriptor, so only one of them would learn of the loss. Exiting stops them all.
            if job.call.mayHaveLostData(error) {
                let reason: String = "cannot sync a volume's file: \(error)"
                if let barrier = job.barrier {
                    supervisor?.exitAfterFailedSync(of: barrier.volume, because: reason)
                }
                VolumeServer.exit(because: reason)
            }
            return reply.finish(answering: job.request, error: error.code)
        }
        return reply.finish(answering: job.request)
    }

    private func takeJobOrFreeThread() -> Job? {
        threads.withLock { threads in
            if !threads.queue.isEmpty { return threads.queue.removeFirst() }
            threads.blocked -= 1
            return nil
        }
    }
}

extension FUSEOperation {
    /// Whether the operation may take inodes or blocks. Ownership, quotas and reserved blocks then depend on the caller's IDs.
    fileprivate var allocatesSpace: Bool {
        switch self {
        case .create, .write, .allocate: true
        default: false
        }
    }
}
