// The standard input, output and error of a program run inside a workload, and their ends in this process.

import CLinuxShims
import Glibc
import HostSupport
import SystemIO

package struct ProgramStreams {
    /// The program's standard input, output and error.
    private(set) var program: [Int32] = [-1, -1, -1]
    private(set) var input: StreamRelay?
    private(set) var outputs: [StreamRelay] = []
    /// The descriptors in `program` that were created only for the program, and that `close` closes.
    private var made: [Int32] = []
    private let owner: UInt32

    init(owner: UInt32) throws(CommandError) {
        self.owner = owner
        let null = open("/dev/null", O_RDWR | O_CLOEXEC)
        guard null >= 0 else {
            throw CommandError(
                "cannot open /dev/null: \(errorText(errno))", fix: "create it: mknod /dev/null c 1 3")
        }
        program[0] = null
        made = [null]
    }

    mutating func connectStreamsToTerminal(_ terminal: PseudoTerminal, isInteractive: Bool) {
        program = [terminal.programs, terminal.programs, terminal.programs]
        made.append(terminal.programs)
        if isInteractive { input = StreamRelay(from: STDIN_FILENO, to: terminal.own, endsSink: false) }
        outputs = [StreamRelay(from: terminal.own, to: STDOUT_FILENO, endsSink: false)]
    }

    mutating func usePipes(isInteractive: Bool, offer: NonConsumingStdinReader?) throws(CommandError) {
        if let offer {
            // This process keeps the read end too, so that a program that closes its input causes no SIGPIPE.
            let (reading, writing) = try ProgramStreams.makePipe(owner: owner)
            program[0] = reading
            input = StreamRelay(offering: offer, to: writing, watch: FirstPipeReadDetector(writing))
        } else if isInteractive {
            program[0] = STDIN_FILENO
            if !ProgramStreams.isSafeToPassToProgram(descriptor: STDIN_FILENO) {
                let (reading, writing) = try ProgramStreams.makePipe(owner: owner)
                program[0] = reading
                made.append(reading)
                _ = fcntl(writing, F_SETFL, O_NONBLOCK)
                input = StreamRelay(from: STDIN_FILENO, to: writing, endsSink: true)
            }
        }
        for stream in [STDOUT_FILENO, STDERR_FILENO] {
            program[Int(stream)] = stream
            guard !ProgramStreams.isSafeToPassToProgram(descriptor: stream) else { continue }
            let (reading, writing) = try ProgramStreams.makePipe(owner: owner)
            program[Int(stream)] = writing
            made.append(writing)
            _ = fcntl(reading, F_SETFL, O_NONBLOCK)
            outputs.append(StreamRelay(from: reading, to: stream, endsSink: false))
        }
    }

    /// Closes the descriptors created for the program. Call this once the program has received them.
    func close() { for descriptor in made { Glibc.close(descriptor) } }

    /// Returns whether a stream is passed to the program directly. That is safe for pipes and for regular files outside procfs,
    /// sysfs and nsfs, because they give access to nothing else.
    private static func isSafeToPassToProgram(descriptor stream: Int32) -> Bool {
        var status = stat()
        guard fstat(stream, &status) == 0 else { return false }
        switch status.st_mode & S_IFMT {
        case S_IFIFO: return true
        case S_IFREG: return mesh_is_of_kernel(stream) == 0
        default: return false
        }
    }

    /// Returns a new pipe's read end and write end.
    package static func makePipe(owner: UInt32) throws(CommandError) -> (Int32, Int32) {
        var ends: [Int32] = [-1, -1]
        guard mesh_pipe(&ends) == 0 else {
            throw CommandError(
                "can't create a pipe: \(errorText(errno))", fix: "raise the open file limit")
        }
        for end in ends {
            _ = fcntl(end, F_SETFL, 0)
            // Give the pipe to the program's user, because the program may reopen it as /dev/stdout.
            if geteuid() == 0 { fchown(end, owner, .max) }
        }
        return (ends[0], ends[1])
    }
}
