// Other makers' programs that mesh image works by: skopeo, umoci and the system's own.

import CLinuxShims
import Glibc
import SystemIO

package struct ToolRun {
    package let status: Int32
    /// What it wrote to standard output; empty where that was shown.
    package let output: [UInt8]
    package let complaints: String

    package var hasSucceeded: Bool { status == 0 }

    /// A pipe in the place of one of the program's standard streams, and the code that serves its other end.
    package struct Pipe {
        let stream: Int32
        let serve: (Int32) throws(Complaint) -> Void

        package init(_ stream: Int32, serve: @escaping (Int32) throws(Complaint) -> Void) {
            (self.stream, self.serve) = (stream, serve)
        }
    }

    /// Runs a program to its end.
    ///
    /// - Parameters:
    ///   - words: its name, which is looked for on the PATH, and its arguments.
    ///   - isShown: its standard output is this one's standard error, a terminal on which it may draw.
    ///   - hasStalled: asked each second; true ends it.
    package static func run(
        _ words: [String], isShown: Bool = false, through pipe: Pipe? = nil, hasStalled: (() -> Bool)? = nil
    ) throws(Complaint) -> ToolRun {
        let (output, complaints) = (mesh_memory_file("output"), mesh_memory_file("complaints"))
        defer { for file in [output, complaints] where file >= 0 { close(file) } }
        var streams: [ProgramStart.Descriptor] = [
            .null(STDIN_FILENO), .copy(isShown ? STDERR_FILENO : output, to: STDOUT_FILENO),
            .copy(complaints, to: STDERR_FILENO),
        ]
        var ends: [Int32] = [-1, -1]
        if let pipe {
            guard Glibc.pipe(&ends) == 0 else { throw missing(words[0], errno) }
            for end in ends { _ = fcntl(end, F_SETFD, FD_CLOEXEC) }
            if pipe.stream == STDIN_FILENO { ends.reverse() }
            streams.append(.copy(ends[1], to: pipe.stream))
        }
        let process = ProgramStart(words, descriptors: streams).run()
        let code = errno
        var served: Result<Void, Complaint> = .success(())
        if let pipe {
            close(ends[1])
            let former = signal(SIGPIPE, SIG_IGN)
            if process != nil { served = Result { () throws(Complaint) in try pipe.serve(ends[0]) } }
            signal(SIGPIPE, former)
            close(ends[0])
        }
        guard let process else { throw missing(words[0], code) }
        let status = wait(for: process, hasStalled)
        try served.get()
        return ToolRun(
            status: status, output: try content(output),
            complaints: String(decoding: try content(complaints), as: UTF8.self))
    }

    private static func wait(for process: pid_t, _ hasStalled: (() -> Bool)?) -> Int32 {
        guard let hasStalled else { return ProgramStart.wait(for: process) }
        var status: Int32 = 0
        let pidfd = mesh_pidfd_open(process)
        defer { if pidfd >= 0 { close(pidfd) } }
        while waitpid(process, &status, WNOHANG) == 0 {
            var polled = pollfd(fd: pidfd, events: Int16(POLLIN), revents: 0)
            if poll(&polled, 1, 1_000) == 0, hasStalled() { kill(process, SIGKILL) }
        }
        return status
    }

    private static func content(_ file: Int32) throws(Complaint) -> [UInt8] {
        lseek(file, 0, SEEK_SET)
        return try FileContent.read(file, named: "a program's output", atMost: 64 << 20)
    }

    private static func missing(_ program: String, _ code: Int32) -> Complaint {
        guard code == ENOENT else {
            return Complaint("\(program) can't be started: \(errorText(code))", fix: "check its permissions")
        }
        return Complaint(
            "images need \(program), which isn't installed", fix: "as root: apt install skopeo umoci")
    }
}
