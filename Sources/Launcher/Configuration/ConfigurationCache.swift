// The config file in its canonical form: made by `mesh config compile`, kept by the hash of the file and
// of the trust bundle, whose domain a name in the file may spell out.
//
// YAML is read by a short-lived process, since its parser would cost each launcher more memory than all
// else in it. The cache makes that process needed once per content of a file.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

enum ConfigurationCache {
    /// Loads the config file. The compiler's errors, with file and line, go to standard error.
    static func load(
        _ path: String, paths: MeshPaths, account: Account, programs: Programs
    ) throws(LaunchFailure) -> WorkloadConfiguration {
        guard let content = FileBytes.read(path, limit: Limits.configurationBytesMaximum) else {
            throw LaunchFailure(
                "cannot read the config file \(path): \(errorText(errno))",
                fix: errno == EFBIG ? "keep the file under \(Limits.configurationBytesMaximum) bytes" : "")
        }
        let bundle = FileBytes.read(paths.trustBundleFile, limit: Limits.trustBundleBytesMaximum) ?? []
        let kept = paths.compiledFile(content, in: bundle)
        // A compiled config that came with another host's order lies beside the file, and is valid for that file alone.
        for file in [kept, MeshPaths.compiledFile(kept, beside: path)] {
            if let bytes = FileBytes.read(file, limit: Limits.configurationBytesMaximum),
                let configuration = try? WorkloadConfiguration(canonical: bytes)
            {
                return configuration
            }
        }
        let (bytes, configuration) = try compile(path, programs: programs)
        keep(bytes, as: kept, paths: paths, account: account)
        return configuration
    }

    private static func compile(
        _ path: String, programs: Programs
    ) throws(LaunchFailure) -> ([UInt8], WorkloadConfiguration) {
        var output: [UInt8] = []
        let words = [try programs.own("mesh"), "config", "compile", path]
        let status = WaitStatus(raw: try Spawn.run(words, output: &output))
        guard status == .exited(code: 0) else {
            throw LaunchFailure(
                "cannot load the config file \(path)",
                fix: status == .exited(code: 2)
                    ? "fix the errors above"
                    : "`\(words.joined(separator: " "))` failed with \(status.text)")
        }
        do {
            return (output, try WorkloadConfiguration(canonical: output))
        } catch {
            throw LaunchFailure(
                "`\(words.joined(separator: " "))` wrote a config that this launcher cannot read (\(error))",
                fix: "install the same version of mesh and mesh-launch")
        }
    }

    /// Best effort: without a cache the next launch compiles again.
    private static func keep(_ bytes: [UInt8], as path: String, paths: MeshPaths, account: Account) {
        let directory = paths.cache + "/config"
        do throws(LaunchFailure) {
            try Directories.make(paths.cache, owner: account.userID, setting: "MESH_CACHE_DIR")
            try Directories.make(directory, owner: account.userID, setting: "MESH_CACHE_DIR")
            let draft = "\(directory)/draft-\(getpid())"
            try checked(FileBytes.replace(path, with: bytes, isDurable: false, draft: draft))
            trim(directory)
        } catch {}
    }

    /// The oldest half goes once there are too many: each change of a file has left one.
    private static func trim(_ directory: String) {
        let names = FileBytes.names(in: directory)
        guard names.count > Limits.compiledFilesMaximum else { return }
        let files = names.map { name -> (time: Int, path: String) in
            var status = stat()
            lstat("\(directory)/\(name)", &status)
            return (status.st_mtim.tv_sec, "\(directory)/\(name)")
        }
        for file in files.sorted(by: { $0 < $1 }).prefix(names.count / 2) { unlink(file.path) }
    }

    /// Replaces this process by one that prints the configuration as YAML.
    static func printAsYAML(_ configuration: WorkloadConfiguration, programs: Programs) throws(LaunchFailure)
        -> Never
    {
        let bytes = configuration.encoded()
        let file = try checked(mesh_memory_file("configuration"), "memfd_create")
        try checked(write(file, bytes, bytes.count), "cannot write the configuration")
        lseek(file, 0, SEEK_SET)
        var output: [UInt8] = []
        let words = [try programs.own("mesh"), "config", "print"]
        let status = WaitStatus(raw: try Spawn.run(words, input: file, output: &output))
        guard status == .exited(code: 0) else {
            throw LaunchFailure("`\(words.joined(separator: " "))` failed with \(status.text)", fix: "")
        }
        StandardStreams.write(output, to: 1)
        exit(0)
    }
}

extension Limits {
    /// Configs in their canonical form, which are made again when they are missing.
    static let compiledFilesMaximum = 1_024
}
