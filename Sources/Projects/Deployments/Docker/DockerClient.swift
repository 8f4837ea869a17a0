// Runs the `docker` CLI, which talks to whichever engine the user's own settings select.

import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Primitives
import SystemIO
import Workloads

package struct DockerClient {
    private let command: [String]

    /// Creates a client without running any command, so the engine may still turn out to be unreachable.
    package init(unchecked line: String) throws(CommandError) {
        // Replace the word `docker` with the path of the real binary, because `docker` may be a symbolic link to mesh. This
        // includes `sudo docker`, because `sudo` drops the environment variable that bypasses such a link.
        let words: [String] = SpellingSuggestions.splitCommandLine(line).map {
            $0 == "docker" ? RealDockerLocator.programPath($0) ?? $0 : $0
        }
        let path = getenv("PATH").map { String(cString: $0) } ?? ""
        guard let program = words.first, program != "docker",
            ProgramSearch.findExecutable(program, directory: ".", searchPath: path) != nil
        else {
            throw CommandError(
                "\"\(words.first ?? "")\" isn't installed, so nothing was changed",
                fix: "install docker, or specify its command with --docker")
        }
        command = ["env", RealDockerLocator.bypass] + words
    }

    /// Creates a client, and throws if the docker engine doesn't respond.
    package init(_ line: String) throws(CommandError) {
        try self.init(unchecked: line)
        let run = try ExternalToolResult.run(
            command + ["version"], hasStalled: DockerClient.makeTimeoutCheck())
        guard run.hasSucceeded else {
            throw CommandError(
                "docker is not responding, so nothing was changed: "
                    + "\(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: run.errorOutput))",
                fix: "start the docker daemon; if it requires root, add --docker 'sudo docker'")
        }
    }

    /// Returns a closure that reports whether a request to the engine has timed out. The default leaves time to type a sudo password.
    private static func makeTimeoutCheck(seconds: Int = 60) -> () -> Bool {
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + seconds * 1_000
        return { MonotonicTime.millisecondsExcludingSuspend() > deadline }
    }

    /// Returns the output of `docker image inspect`. Returns JSON null if the engine lacks the image or isn't running, and nil on
    /// a timeout.
    package func inspectImage(_ name: String) throws(CommandError) -> JSON? {
        let isLate: () -> Bool = DockerClient.makeTimeoutCheck(seconds: 10)
        let run = try ExternalToolResult.run(command + ["image", "inspect", name], hasStalled: isLate)
        guard run.hasSucceeded else { return isLate() ? nil : .null }
        return JSON(parsing: run.output)?.list.first ?? .null
    }

    /// Returns the output lines of a docker command, or nil if the command fails or times out.
    package func outputLines(_ words: [String]) -> [String]? {
        guard
            let run = try? ExternalToolResult.run(
                command + words, hasStalled: DockerClient.makeTimeoutCheck(seconds: 10)),
            run.hasSucceeded
        else { return nil }
        return String(decoding: run.output, as: UTF8.self).split(separator: "\n").map(String.init)
    }

    /// Runs a docker command, and returns its output lines.
    @discardableResult
    package func run(_ words: [String], through pipe: ExternalToolResult.Pipe? = nil) throws(CommandError)
        -> [String]
    {
        let run = try ExternalToolResult.run(command + words, through: pipe)
        guard run.hasSucceeded else {
            throw CommandError(
                "docker \(words[0]) failed: \(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: run.errorOutput))",
                fix: "fix the error and rerun the command")
        }
        return String(decoding: run.output, as: UTF8.self).split(separator: "\n").map(String.init)
    }

    /// Runs docker with another program's output piped to its standard input. Throws if either program fails.
    func pipeInput(_ words: [String], from source: PipeSource) throws(CommandError) {
        let pipe = ExternalToolResult.Pipe(STDOUT_FILENO) { (output: Int32) throws(CommandError) in
            try run(
                words,
                through: ExternalToolResult.Pipe(STDIN_FILENO) { DockerClient.copyBytes(output, to: $0) })
        }
        let read: ExternalToolResult
        switch source {
        case .files(let options):
            read = try UserNamespaceRunner.runInUserNamespace(
                ["tar", "--create", "--numeric-owner"] + options, through: pipe)
        case .docker(let words): read = try ExternalToolResult.run(command + words, through: pipe)
        }
        guard read.hasSucceeded else {
            throw CommandError(
                "cannot read the volume's files: \(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: read.errorOutput))",
                fix: "fix the error and rerun the command")
        }
    }

    /// Runs docker with its output going to a descriptor.
    package func runRedirectingOutput(_ words: [String], to descriptor: Int32) throws(CommandError) {
        try run(
            words,
            through: ExternalToolResult.Pipe(STDOUT_FILENO) { DockerClient.copyBytes($0, to: descriptor) }
        )
    }

    /// Runs docker, and returns the SHA-256 of its output. The output also goes to the descriptor, if there is one.
    func outputDigest(of words: [String], writingTo descriptor: Int32? = nil) throws(CommandError) -> String {
        var hash = SHA256.Incremental()
        let pipe = ExternalToolResult.Pipe(STDOUT_FILENO) { output in
            var isOpen: Bool = descriptor != nil
            DockerClient.readChunks(output) { bytes in
                hash.update(bytes)
                // Keep hashing after a failed write, because tar stops reading at the end of the archive, before any padding.
                if isOpen, let descriptor { isOpen = FileBytes.write(bytes, to: descriptor) }
                return true
            }
        }
        try run(words, through: pipe)
        return hash.finalize().hex
    }

    /// Copies an image from docker into mesh's image store.
    ///
    /// - Parameter replaces: whether to assign `name` to the image even if it already refers to another image.
    package func copyImageFromDocker(
        _ id: String, as name: ContainerImageName, into store: ImageStore,
        replacingName replaces: Bool = false
    )
        throws -> StoredImage
    {
        try store.paths.makeImageDirectories()
        let path = "\(store.paths.incomingImagesDirectory)/\(getpid()).docker"
        let file: Int32 = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o600)
        guard file >= 0 else { throw FileWriteErrors.unwritable(path) }
        defer {
            close(file)
            unlink(path)
        }
        try runRedirectingOutput(["save", id], to: file)
        let saved = try ImageArchiveContents(path, store)
        defer { saved.removeTemporaryLink() }
        return try store.fetchAndStore(
            saved.images[0].source, as: name, assignsName: replaces || store.image(name) == nil)
    }

    package enum PipeSource {
        /// The output of `tar --create` with these options. tar runs in a user namespace, and so sees the file owners as they
        /// appear inside the images.
        case files([String])
        case docker([String])
    }

    /// Copies bytes from `output` to `input` until either side closes. The programs' exit codes report any failure.
    private static func copyBytes(_ output: Int32, to input: Int32) {
        readChunks(output) { FileBytes.write($0, to: input) }
    }

    /// Reads a descriptor in chunks until end of file.
    ///
    /// - Parameter take: receives each chunk, and returns false to stop reading.
    private static func readChunks(_ output: Int32, take: ([UInt8]) -> Bool) {
        var buffer = [UInt8](repeating: 0, count: 1 << 16)
        while true {
            let count = Glibc.read(output, &buffer, buffer.count)
            if count < 0, errno == EINTR { continue }
            guard count > 0, take(Array(buffer[..<count])) else { return }
        }
    }
}
