// Caches config files in their canonical (compiled) form, as produced by `mesh config compile`. The cache key is a hash of the
// file and of the trust bundle, because names in the file may include the bundle's trust domain.
//
// YAML is parsed in a short-lived process, because the parser would more than double each launcher's memory use. With the cache,
// that process normally runs once per version of a file.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

enum ConfigurationCache {
    /// Loads the config file. The compiler's errors, with file and line, go to standard error.
    static func load(
        _ path: String, paths: MeshPaths, account: UnixAccount, programs: ExecutableLocator
    ) throws(LaunchFailure) -> WorkloadConfiguration {
        guard let content = FileBytes.read(path, limit: Limits.configurationBytesMaximum) else {
            throw LaunchFailure(
                "cannot read the config file \(path): \(errorText(errno))",
                fix: errno == EFBIG ? "keep the file under \(Limits.configurationBytesMaximum) bytes" : "")
        }
        let bundle = FileBytes.read(paths.trustBundleFile, limit: Limits.trustBundleBytesMaximum) ?? []
        let kept = paths.compiledConfigCachePath(fileContent: content, trustBundle: bundle)
        // Try the cache first, then a compiled config stored next to the config file. The runner writes the second file when it
        // places an instance on this host. That file is valid only for this config file.
        for file in [kept, MeshPaths.compiledConfigSiblingPath(cachePath: kept, configPath: path)] {
            if let bytes = FileBytes.read(file, limit: Limits.configurationBytesMaximum),
                let configuration = try? WorkloadConfiguration(canonical: bytes)
            {
                return configuration
            }
        }
        let (bytes, configuration) = try compileInSubprocess(path, programs: programs)
        store(bytes, as: kept, paths: paths, account: account)
        return configuration
    }

    private static func compileInSubprocess(
        _ path: String, programs: ExecutableLocator
    ) throws(LaunchFailure) -> ([UInt8], WorkloadConfiguration) {
        var output: [UInt8] = []
        let words = [try programs.meshExecutablePath("mesh"), "config", "compile", path]
        let status = WaitStatus(raw: try ProgramSpawner.run(words, output: &output))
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

    /// Stores a compiled config in the cache. Errors are ignored, because the next launch can compile it again.
    private static func store(_ bytes: [UInt8], as path: String, paths: MeshPaths, account: UnixAccount) {
        let directory = paths.cache + "/config"
        do throws(LaunchFailure) {
            try MeshDirectorySetup.createPrivateDirectory(
                paths.cache, owner: account.userID, overrideVariable: "MESH_CACHE_DIR")
            try MeshDirectorySetup.createPrivateDirectory(
                directory, owner: account.userID, overrideVariable: "MESH_CACHE_DIR")
            let draft = "\(directory)/draft-\(getpid())"
            try checked(FileBytes.replace(path, with: bytes, isDurable: false, draft: draft))
            evictOldEntries(directory)
        } catch {}
    }

    /// Deletes the oldest half of the cache entries if there are too many. Compiling a changed config file adds an entry.
    private static func evictOldEntries(_ directory: String) {
        let names = FileBytes.entryNames(inDirectory: directory)
        guard names.count > Limits.compiledFilesMaximum else { return }
        let files = names.map { name -> (time: Int, path: String) in
            var status = stat()
            lstat("\(directory)/\(name)", &status)
            return (status.st_mtim.tv_sec, "\(directory)/\(name)")
        }
        for file in files.sorted(by: { $0 < $1 }).prefix(names.count / 2) { unlink(file.path) }
    }

    /// Prints the configuration as YAML by running `mesh config print`, then exits.
    static func printAsYAML(_ configuration: WorkloadConfiguration, programs: ExecutableLocator)
        throws(LaunchFailure)
        -> Never
    {
        let bytes = configuration.encoded()
        let file = try checked(mesh_memory_file("configuration"), "memfd_create")
        try checked(write(file, bytes, bytes.count), "cannot write the configuration")
        lseek(file, 0, SEEK_SET)
        var output: [UInt8] = []
        let words = [try programs.meshExecutablePath("mesh"), "config", "print"]
        let status = WaitStatus(raw: try ProgramSpawner.run(words, input: file, output: &output))
        guard status == .exited(code: 0) else {
            throw LaunchFailure("`\(words.joined(separator: " "))` failed with \(status.text)", fix: "")
        }
        StandardStreams.write(output, to: 1)
        exit(0)
    }
}

extension Limits {
    /// The maximum number of cached compiled configs. Evicted entries are recompiled on demand.
    static let compiledFilesMaximum = 1_024
}
