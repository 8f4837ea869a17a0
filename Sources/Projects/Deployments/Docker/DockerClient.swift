// The program `docker`, and with it whichever engine the user's own settings lead to.

import Glibc
import HostClient
import HostSupport
import Images
import SystemIO
import Workloads

package struct DockerClient {
    private let command: [String]

    /// Fails unless the engine answers.
    package init(_ line: String) throws(CommandError) {
        command = Spelling.words(line)
        let path = getenv("PATH").map { String(cString: $0) } ?? ""
        guard let program = command.first,
            ProgramSearch.find(program, directory: ".", searchPath: path) != nil
        else {
            throw CommandError(
                "\"\(command.first ?? "")\" isn't installed, so nothing was changed",
                fix: "install docker, or specify its command with --docker")
        }
        let run = try ToolRun.run(command + ["version"])
        guard run.hasSucceeded else {
            throw CommandError(
                "docker is not responding, so nothing was changed: "
                    + "\(ImageToolErrors.lastOutput(run.errorOutput))",
                fix: "start the docker daemon; if it requires root, add --docker 'sudo docker'")
        }
    }

    /// - Returns: the lines of its output.
    @discardableResult
    package func run(_ words: [String], through pipe: ToolRun.Pipe? = nil) throws(CommandError) -> [String] {
        let run = try ToolRun.run(command + words, through: pipe)
        guard run.hasSucceeded else {
            throw CommandError(
                "docker \(words[0]) failed: \(ImageToolErrors.lastOutput(run.errorOutput))",
                fix: "fix the error and rerun the command")
        }
        return String(decoding: run.output, as: UTF8.self).split(separator: "\n").map(String.init)
    }

    /// Runs docker on the output of another program, without a file between them. Both have to succeed.
    func feed(_ words: [String], from source: Source) throws(CommandError) {
        let pipe = ToolRun.Pipe(STDOUT_FILENO) { (output: Int32) throws(CommandError) in
            try run(words, through: ToolRun.Pipe(STDIN_FILENO) { DockerClient.pass(output, to: $0) })
        }
        let read: ToolRun
        switch source {
        case .files(let options):
            read = try UserNamespaceRun.run(["tar", "--create", "--numeric-owner"] + options, through: pipe)
        case .docker(let words): read = try ToolRun.run(command + words, through: pipe)
        }
        guard read.hasSucceeded else {
            throw CommandError(
                "cannot read the volume's files: \(ImageToolErrors.lastOutput(read.errorOutput))",
                fix: "fix the error and rerun the command")
        }
    }

    /// Runs docker with its output going to a descriptor.
    package func write(_ words: [String], to descriptor: Int32) throws(CommandError) {
        try run(words, through: ToolRun.Pipe(STDOUT_FILENO) { DockerClient.pass($0, to: descriptor) })
    }

    /// Gives mesh one of docker's images. A name that leads to an image already isn't moved.
    package func saveImage(_ id: String, as name: ImageName, in store: ImageStore) throws -> StoredImage {
        try store.paths.makeImageDirectories()
        let path = "\(store.paths.comingImagesDirectory)/\(getpid()).docker"
        let file: Int32 = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o600)
        guard file >= 0 else { throw WriteFailure.unwritable(path) }
        defer {
            close(file)
            unlink(path)
        }
        try write(["save", id], to: file)
        let saved = try SavedImages(path, store)
        defer { saved.close() }
        return try store.bring(saved.images[0].source, as: name, takesName: store.image(name) == nil)
    }

    package enum Source {
        /// Options of tar, which sees the owners that files have inside their images.
        case files([String])
        case docker([String])
    }

    /// Until either side ends; its exit code tells why.
    private static func pass(_ output: Int32, to input: Int32) {
        var buffer = [UInt8](repeating: 0, count: 1 << 16)
        while true {
            let count = read(output, &buffer, buffer.count)
            if count < 0, errno == EINTR { continue }
            guard count > 0, FileBytes.write(Array(buffer[..<count]), to: input) else { return }
        }
    }
}
