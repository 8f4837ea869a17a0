// The table of system calls, and those about processes, time and randomness.

import Glibc
import InterceptedCalls
import Primitives

/// The registers of a call.
struct CallArguments {
    let values: UnsafePointer<Int>

    subscript(index: Int) -> Int { values[index] }

    /// The upper half of such a register is undefined.
    func int(_ index: Int) -> Int32 { Int32(truncatingIfNeeded: values[index]) }

    func pointer<Value>(_ index: Int, to _: Value.Type = Value.self) -> UnsafeMutablePointer<Value>? {
        UnsafeMutablePointer(bitPattern: values[index])
    }

    func text(_ index: Int) -> String { pointer(index, to: CChar.self).map { String(cString: $0) } ?? "" }

    func buffer(_ index: Int, count: Int) -> UnsafeMutableRawBufferPointer {
        UnsafeMutableRawBufferPointer(start: UnsafeMutableRawPointer(bitPattern: values[index]), count: count)
    }
}

extension SimulatedProcess {
    /// The error of a call.
    struct Failure: Error {
        let code: Int32

        init(_ code: Int32) { self.code = code }
    }

    /// - Returns: the result, or a negated errno.
    func answer(_ call: InterceptedCall, _ given: CallArguments) -> Int {
        if let result = answerWithoutEffect(call, given) { return result }
        if let result = answerAboutSignals(call, given) { return result }
        guard !isKilled else { return fence(call) }
        do throws(Failure) {
            if let result = try answerAboutNames(call, given) { return result }
            if let result = try answerAboutFiles(call, given) { return result }
            if let result = try answerAboutSockets(call, given) { return result }
            if let result = try answerAboutEvents(call, given) { return result }
            if let result = try answerAboutProcesses(call, given) { return result }
            preconditionFailure("\(title) makes the call \(call.rawValue), which has no answer here")
        } catch { return -Int(error.code) }
    }

    /// The calls that work in a killed process, too.
    private func answerWithoutEffect(_ call: InterceptedCall, _ given: CallArguments) -> Int? {
        switch call {
        case .getpid: return Int(id)
        case .getppid: return 1
        case .geteuid, .signal, .setsid, .setpgid: return 0
        case .sysconf: return given.int(0) == Int32(_SC_PHYS_PAGES) ? 1 << 20 : 2
        case .gethostname:
            given.buffer(0, count: given[1]).copyBytes(from: Array(host.name.utf8) + [0])
            return 0
        // All simulated processes share one real environment, so a variable meant for a child would reach later seeds too.
        case .setenv: return 0
        case .time: return world.wallSeconds + host.clockLead + lead
        case .clock_gettime:
            let time: Int =
                given.int(0) == CLOCK_REALTIME
                ? world.readWallClock() + host.clockLead * 1_000_000_000 : Int(world.now.nanoseconds)
            given.pointer(1)?.pointee = timespec(nanoseconds: time + lead * 1_000_000_000)
            return 0
        // The keys of every handshake are the same, so that `CryptoCache` knows its results.
        case .getentropy:
            given.buffer(0, count: given[1]).initializeMemory(
                as: UInt8.self, repeating: UInt8(host.index + 1))
            return 0
        case .syscall where given[0] == Int(intercepted_getrandom_number):
            for index in 0..<given[2] {
                given.buffer(1, count: given[2])[index] = UInt8(world.number(below: 256))
            }
            return given[2]
        default: return CryptoCache.answer(call, given)
        }
    }

    private func answerAboutProcesses(_ call: InterceptedCall, _ given: CallArguments) throws(Failure) -> Int?
    {
        switch call {
        case .sleep: wait(milliseconds: Int(given.int(0)) * 1_000)
        // Short sleeps belong to loops that poll, and would take most of a history's time.
        case .usleep: wait(milliseconds: max(250, Int(given.int(0) + 999) / 1_000))
        case .posix_spawn_file_actions_adddup2: inherited[given.int(2)] = files[given.int(1)]
        case .posix_spawnp:
            var words: [String] = []
            while let word = given.pointer(4, to: UnsafePointer<CChar>?.self)?[words.count] {
                words.append(String(cString: word))
            }
            given.pointer(0)?.pointee = startChild(words[0], files: inherited, program(words))
            inherited = [:]
        case .waitpid:
            guard let child = children[given.int(0)] else { throw Failure(ECHILD) }
            wait(milliseconds: given.int(2) & WNOHANG == 0 ? -1 : 0) { child.exitCode != nil }
            guard let code = child.exitCode else { return 0 }
            given.pointer(1)?.pointee = child.isKilled ? SIGKILL : code << 8
            children[child.id] = nil
            return Int(child.id)
        case .kill:
            guard let target = world.process(abs(given.int(0)), on: host) else { throw Failure(ESRCH) }
            target.receive(signal: given.int(1))
        // This is pidfd_open(2).
        case .syscall:
            guard let target = children[given.int(1)] ?? world.process(given.int(1), on: host) else {
                throw Failure(ESRCH)
            }
            return add(OpenFile(process: target))
        default: return nil
        }
        return 0
    }

    /// - Returns: the lowest free descriptor, which now has the file.
    func add(_ file: OpenFile) -> Int {
        var descriptor: Int32 = 3
        while files[descriptor] != nil { descriptor += 1 }
        files[descriptor] = file
        return Int(descriptor)
    }

    func file(_ descriptor: Int32) throws(Failure) -> OpenFile {
        guard let file = files[descriptor] else { throw Failure(EBADF) }
        return file
    }

    /// A busy host delays a process now and then, so that others come between its steps.
    func mayLag(oneIn count: Int) throws(Failure) {
        if world.number(below: count) == 0 {
            wait(milliseconds: 1 + world.number(below: origin.kind == .runner ? 400 : 1_000))
        }
        guard !isKilled else { throw Failure(EIO) }
    }
}

extension timespec {
    init(nanoseconds: Int) {
        self.init(tv_sec: nanoseconds / 1_000_000_000, tv_nsec: nanoseconds % 1_000_000_000)
    }
}

/// Remembers the results of libsodium's operations on curves, which would otherwise take most of a history's time.
private enum CryptoCache {
    private struct Result {
        let code: Int32
        let outputs: [[UInt8]]
    }

    nonisolated(unsafe) private static var results: [[UInt8]: Result] = [:]

    static func answer(_ call: InterceptedCall, _ given: CallArguments) -> Int? {
        // Each pair is the index of an argument, and the number of its bytes.
        let (inputs, outputs): ([(Int, Int)], [(Int, Int)])
        switch call {
        case .crypto_sign_verify_detached: (inputs, outputs) = ([(0, 64), (1, given[2]), (3, 32)], [])
        case .crypto_sign_detached: (inputs, outputs) = ([(2, given[3]), (4, 64)], [(0, 64)])
        case .crypto_sign_seed_keypair: (inputs, outputs) = ([(2, 32)], [(0, 32), (1, 64)])
        case .crypto_scalarmult: (inputs, outputs) = ([(1, 32), (2, 32)], [(0, 32)])
        case .crypto_scalarmult_base: (inputs, outputs) = ([(1, 32)], [(0, 32)])
        default: return nil
        }
        var key: [UInt8] = [UInt8(call.rawValue)]
        for (index, count) in inputs { key += given.buffer(index, count: count) }
        if let known = results[key] {
            for ((index, count), bytes) in zip(outputs, known.outputs) {
                given.buffer(index, count: count).copyBytes(from: bytes)
            }
            return Int(known.code)
        }
        if results.count > 20_000 { results = [:] }
        let code = Int32(truncatingIfNeeded: intercepted_forward(call, given.values))
        results[key] = Result(code: code, outputs: outputs.map { Array(given.buffer($0, count: $1)) })
        return Int(code)
    }
}
