// Loads the node's config file by running a short-lived `mesh config compile-node`, because the YAML parser would use more memory
// than the rest of this process.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

enum NodeConfigurationFile {
    enum LoadResult: Sendable {
        /// There is no config file. The node also lacks the settings of a container that joined the domain without being a host.
        case absent
        case read(NodeConfiguration)
        /// The config couldn't be loaded. The value is the error message, usually the compiler's, with file and line.
        case invalid(String)
    }

    static func load(_ paths: MeshPaths) -> LoadResult {
        let outcome: LoadResult = compile(paths.nodeConfigurationFile)
        guard
            var guest = FileBytes.read(paths.guestNodeFile).flatMap({ try? NodeConfiguration(canonical: $0) })
        else { return outcome }
        switch outcome {
        case .invalid: return outcome
        case .absent: break
        // This node runs in a container that joined without being a host, so it neither listens nor relays. Take only the nodes
        // to dial (`seeds`) and the zone from the config file.
        case .read(let own):
            guest.seeds += own.seeds
            guest.zone = own.zone
        }
        return .read(guest)
    }

    private static func compile(_ file: String) -> LoadResult {
        guard access(file, F_OK) == 0 else { return .absent }
        guard let mesh = meshExecutablePath() else {
            return .invalid("\(file): mesh was not found next to mesh-node")
        }
        guard let child = runCommand([mesh, "config", "compile-node", file]) else {
            return .invalid("\(file): cannot start \(mesh): \(String(cString: strerror(errno)))")
        }
        guard child.status == 0 else {
            let said = String(decoding: child.error.prefix(Limits.logLineBytesMaximum / 2), as: UTF8.self)
            return .invalid(said.isEmpty ? "\(file): \(mesh) exited with status \(child.status)" : said)
        }
        do { return .read(try NodeConfiguration(canonical: child.output)) } catch {
            return .invalid(
                "\(file): cannot parse the output of \(mesh) (\(error)); install the same version"
                    + " of mesh and mesh-node")
        }
    }

    /// Returns the path of the `mesh` executable next to this one, or nil if there is none.
    private static func meshExecutablePath() -> String? {
        var buffer = [UInt8](repeating: 0, count: Int(PATH_MAX))
        let count = buffer.withUnsafeMutableBytes {
            readlink("/proc/self/exe", $0.baseAddress!.assumingMemoryBound(to: CChar.self), $0.count)
        }
        guard count > 0 else { return nil }
        let own = String(decoding: buffer[..<count], as: UTF8.self)
        guard let slash = own.lastIndex(of: "/") else { return nil }
        let path = own[...slash] + "mesh"
        return access(String(path), X_OK) == 0 ? String(path) : nil
    }

    private struct CommandResult {
        var status: Int32
        var output: [UInt8]
        var error: [UInt8]
    }

    /// Runs a command and returns its status and output, or nil if it can't be started. Standard error is read after standard
    /// output, so the child's errors must fit into a pipe's buffer.
    private static func runCommand(_ words: [String]) -> CommandResult? {
        var (output, error): ([Int32], [Int32]) = ([-1, -1], [-1, -1])
        guard pipe(&output) == 0 else { return nil }
        guard pipe(&error) == 0 else {
            for end in output { close(end) }
            return nil
        }
        for end in output + error { _ = fcntl(end, F_SETFD, FD_CLOEXEC) }
        defer { for end in [output[0], error[0]] { close(end) } }
        let processID = spawn(words, output: output[1], error: error[1])
        let code = errno
        for end in [output[1], error[1]] { close(end) }
        guard let processID else {
            errno = code
            return nil
        }
        let written = readToEnd(output[0])
        let said = readToEnd(error[0])
        return CommandResult(status: ChildProcess.wait(for: processID), output: written, error: said)
    }

    private static func spawn(_ words: [String], output: Int32, error: Int32) -> pid_t? {
        ChildProcess(
            words,
            descriptors: [
                .null(STDIN_FILENO), .copy(output, to: STDOUT_FILENO), .copy(error, to: STDERR_FILENO),
            ]
        ).spawn()
    }

    /// Reads a descriptor until end of file, and returns about the first 64 KiB.
    private static func readToEnd(_ descriptor: Int32) -> [UInt8] {
        var bytes: [UInt8] = []
        var buffer = [UInt8](repeating: 0, count: 4096)
        while true {
            let count = read(descriptor, &buffer, buffer.count)
            if count < 0 && errno == EINTR { continue }
            guard count > 0 else { return bytes }
            if bytes.count < Limits.configurationBytesMaximum { bytes += buffer[..<count] }
        }
    }
}
