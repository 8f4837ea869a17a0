// Commands that run in a background job, and requests that wait for a job's locked keys; see BackgroundWorkState.swift.
import Primitives

/// The server's bookkeeping for background jobs.
struct BackgroundJobBookkeeping {
    var command: BackgroundCommandJob?
    /// Parsed requests that are waiting for a lock, in arrival order. Their connections are stalled.
    var lockedOut: [(client: ClientID, words: ContiguousArray<ByteString>)] = []
    /// Keys that have gained elements from a replicated change that is only partly applied. The clients blocked on these keys are
    /// served after the last part.
    var ready: [(database: Int, key: ByteString)] = []
    /// The unsent part of each client's long output. The server sends one piece per event loop turn, before the connection's
    /// other output.
    var replies: [ClientID: ArraySlice<UInt8>] = [:]
}

/// A job that runs a command on a scratch keyspace with copies of its keys. The originals stay readable meanwhile.
final class BackgroundCommandJob: BackgroundJob, @unchecked Sendable {
    let client: ClientID
    var scratch: Keyspace
    /// The keys that the command has changed.
    var changed: [ByteString] = []

    init(_ client: ClientID, _ scratch: Keyspace) {
        self.client = client
        self.scratch = scratch
        super.init(isUrgent: true)
    }

    override func run() {
        guard case .data(let body)? = scratch.command?.run else { return }
        do throws(RedisError) { try body(&scratch) } catch { scratch.reply.writeError(error.text) }
        for mutation in scratch.mutations {
            if let key = mutation.key, changed.last != key, !changed.contains(key) { changed.append(key) }
        }
    }
}

extension StateServer {
    // MARK: Locks

    /// Returns whether the client's current request must wait for a background job's lock.
    mutating func mustWaitForBackgroundJobLock(_ client: StateClient) -> Bool {
        guard let command = try? lookUpCurrentCommand() else { return false }
        guard let transaction = client.transaction else {
            return isBlockedByLock(command, keyspace.arguments)
        }
        return command.name == "exec"
            && transaction.calls.contains { isBlockedByLock($0.command, $0.arguments) }
    }

    private func isBlockedByLock(_ command: RedisCommand, _ arguments: ContiguousArray<ByteString>) -> Bool {
        let flags = command.flags
        // RANDOMKEY may write to any key, because it removes the expired keys that it encounters.
        let mayTouchAny =
            command.group == .scripting && flags.contains(.movableKeys) || command.name == "debug"
            || command.name == "randomkey"
        let writes =
            mayTouchAny || !flags.isDisjoint(with: [.write, .writesCatalog])
            || flags.isSuperset(of: [.readonly, .mayReplicate])
        guard writes || flags.contains(.readonly) else { return false }
        if writes, keyspace.large.holdsWriters { return true }
        guard keyspace.large.locksKeys else { return false }
        let keys = mayTouchAny ? [] : command.allKeys(in: arguments)
        if keys.isEmpty { return keyspace.large.blocksAccess(nil, writes: writes) }
        return keys.contains {
            keyspace.large.blocksAccess($0, writes: writes) || writes && hasClientBlockedInBLMOVE(from: $0)
        }
    }

    /// Returns whether a client is blocked in BLMOVE on `key`, in which case a push to it also writes to another key.
    private func hasClientBlockedInBLMOVE(from key: ByteString) -> Bool {
        keyspace.databases.contains { database in
            (database.waiting[key] ?? []).contains {
                if case .move? = clients[$0]?.blocked?.wait.purpose { true } else { false }
            }
        }
    }

    mutating func stallUntilUnlocked(_ client: StateClient) {
        client.isStalled = true
        background.lockedOut.append((client.id, keyspace.arguments))
    }

    /// Retries the requests that were waiting, after a lock was released.
    mutating func retryRequestsWaitingForLock() {
        guard !background.lockedOut.isEmpty else { return }
        let requests = background.lockedOut
        background.lockedOut = []
        for (id, words) in requests {
            guard let client = clients[id], !client.isClosing else { continue }
            setCurrentClient(client)
            keyspace.arguments = words
            client.isStalled = false
            if mustWaitForBackgroundJobLock(client) {
                stallUntilUnlocked(client)
            } else {
                runCurrentRequest(client)
            }
            woken.append(id)
        }
        processWokenClients()
    }

    // MARK: Commands

    /// Starts a background job for the command that has just deferred its work. If any keys are already locked, the request waits
    /// instead. If the client has used CLIENT REPLY to suppress replies, the command runs immediately without a job.
    mutating func startCommandJob(for client: StateClient) {
        keyspace.large.isDeferred = false
        guard let command = keyspace.command else { return }
        guard client.replies == .all else {
            keyspace.mayWait = false
            executeValidatedCommand(command)
            keyspace.mayWait = true
            return
        }
        guard !keyspace.large.locksKeys else { return stallUntilUnlocked(client) }
        let keys = command.allKeys(in: keyspace.arguments)
        var scratch = Keyspace(seed: keyspace.dice.next())
        scratch.settings = keyspace.settings
        scratch.selected = keyspace.selected
        scratch.now = keyspace.now
        scratch.ends = keyspace.ends
        scratch.mutationBytesMaximum = .max
        scratch.arguments = keyspace.arguments
        scratch.command = command
        (scratch.reply.version, scratch.reply.bytesMaximum) = (client.version, keyspace.reply.bytesMaximum)
        for key in keys {
            guard let index = keyspace.findItemIndex(key), scratch.findItemIndex(key) == nil else { continue }
            let item = keyspace.item(at: index)
            scratch.setExpiryWithoutMutationRecord(
                key, at: scratch.addItem(key, item.value.copied(), isNew: false), item.expiry)
        }
        let job = BackgroundCommandJob(client.id, scratch)
        background.command = job
        keyspace.large.jobs.append(job)
        keyspace.large.commandLock = KeyLock(keys: Set(keys))
        client.isStalled = true
    }

    /// Replaces the command's keys with its job's results, atomically, and replies.
    mutating func finishCommandJob(now: Now) {
        guard let job = background.command, job.isDone, !keyspace.large.holdsWriters else { return }
        setTime(now)
        background.command = nil
        keyspace.large.commandLock = nil
        keyspace.large.freeInBackground(job)
        let client = clients[job.client] ?? nobody
        setCurrentClient(client)
        keyspace.selected = job.scratch.selected
        for (_, key) in job.changed.compactMap(Keyspace.decodeMutationKey) {
            keyspace.storeBackgroundJobResult(job.scratch.databases[keyspace.selected].items[key], under: key)
        }
        let mutations = job.scratch.mutations
        let change = LazyMutationBatch(nil, key: job.changed.count == 1 ? job.changed[0] : nil) { mutations }
        keyspace.recordLazyBatch(change, elements: mutations.count)
        keyspace.events += job.scratch.events
        let start = keyspace.reply.bytes.count
        if start == 0 {
            swap(&keyspace.reply.bytes, &job.scratch.reply.bytes)
        } else {
            keyspace.reply.bytes += job.scratch.reply.bytes
        }
        if job.scratch.reply.isTooLong { replaceOversizedReplyWithError(startingAt: start) }
        client.isStalled = false
        client.seen = keyspace.large.batch
        if keyspace.isTracked, let command = job.scratch.command { updateClientTracking(after: command) }
        markWatchersDirty()
        serveBlockedClients()
        publishKeyspaceEvents()
        woken.append(job.client)
        retryRequestsWaitingForLock()
        processWokenClients()
    }

    /// Applies one part of a change from another replica, while the change's keys are locked. Clients that are blocked on these
    /// keys are served after the last part.
    mutating func applyPartOfReplicatedChange(_ mutations: [Mutation], isLastPart isLast: Bool, now: Now) {
        setTime(now)
        keyspace.apply(mutations)
        for (database, key) in background.ready {
            keyspace.selected = database
            keyspace.scheduleRetryOfClientsBlocked(on: key)
        }
        background.ready = isLast ? [] : keyspace.ready
        if !isLast { keyspace.ready = [] }
        apply([], now: now)
    }

    // MARK: Long replies

    /// Removes and returns the next piece of output that is too long to send at once. Returns nil if the client has no such output.
    mutating func takeNextChunkOfLongOutput(for client: StateClient) -> ArraySlice<UInt8>? {
        let size = Limits.stateUnreadReplyBytesMaximum
        if client.output.count > 2 * size, keyspace.large.isEnabled, background.replies[client.id] == nil {
            background.replies[client.id] = client.output[...]
            client.output = []
        }
        guard !background.replies.isEmpty, let rest = background.replies[client.id] else { return nil }
        background.replies[client.id] = rest.count > size ? rest.dropFirst(size) : nil
        if rest.count <= size { keyspace.large.freeInBackground(rest) }
        woken.append(client.id)
        return rest.prefix(size)
    }
}

extension Keyspace {
    /// Replaces a key with a background job's result, or deletes it if `item` is nil.
    fileprivate mutating func storeBackgroundJobResult(_ item: Item?, under key: ByteString) {
        if let index = databases[selected].items.index(of: key) { removeItem(key, at: index, recording: nil) }
        guard let item else { return }
        setExpiryWithoutMutationRecord(key, at: addItem(key, item.value, isNew: false), item.expiry)
        if item.value.servableElementCount > 0 { scheduleRetryOfClientsBlocked(on: key) }
    }
}

extension RedisCommand {
    /// Returns the keys of a call. The result is empty if it has none, or if they aren't known before it runs.
    fileprivate func allKeys(in arguments: ContiguousArray<ByteString>) -> [ByteString] {
        if flags.contains(.movableKeys) || keys.first == 0 {
            guard !specs.contains("?") else { return [] }
            return KeySpec.parseAll(specs).flatMap { $0.keyPositions(in: arguments) ?? [] }.map {
                arguments[$0]
            }
        }
        let last = keys.last < 0 ? arguments.count + keys.last : min(keys.last, arguments.count - 1)
        return stride(from: keys.first, through: last, by: max(keys.step, 1)).map { arguments[$0] }
    }
}
