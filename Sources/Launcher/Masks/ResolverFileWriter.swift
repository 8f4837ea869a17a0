// Writes a workload's resolv.conf and hosts files into its instance directory. Unless the workload runs from an image, the files
// are also kept in sync with the host's.

import Glibc
import Primitives
import SystemIO
import Workloads

struct ResolverFileWriter {
    private static let sources: [String] = ["/etc/resolv.conf", "/etc/hosts"]

    @Boxed private var plan: LaunchPlan
    private var stamps: [FileChangeMetadata?] = ResolverFileWriter.hostResolverFileStamps()

    init(_ plan: LaunchPlan) { self.plan = plan }

    /// The directories to watch for changes to the host's resolv.conf and hosts, including those of their symlink targets.
    var directories: Set<String> {
        Set(
            (ResolverFileWriter.sources + ResolverFileWriter.sources.map(PathMaskPlan.resolvingSymlinks)).map(
                Directory.parent(of:)))
    }

    func writeFiles() throws(LaunchFailure) {
        for (path, content) in generatedFiles() {
            try checked(FileBytes.overwrite(path, with: content, mode: 0o644))
        }
    }

    /// Rewrites the files if the host's have changed. They are written in place, because they are bind-mounted.
    mutating func rewriteIfHostFilesChanged() {
        let current: [FileChangeMetadata?] = ResolverFileWriter.hostResolverFileStamps()
        guard current != stamps else { return }
        stamps = current
        for (path, content) in generatedFiles() {
            guard let former = FileBytes.read(path), former != content else { continue }
            let file: Int32 = open(path, O_WRONLY | O_NOFOLLOW | O_CLOEXEC)
            guard file >= 0 else { continue }
            // Pad with newlines, so that a process that reads before the truncation sees none of the old contents.
            let padding = [UInt8](repeating: UInt8(ascii: "\n"), count: max(0, former.count - content.count))
            if FileBytes.write(content + padding, to: file) { _ = ftruncate(file, off_t(content.count)) }
            close(file)
        }
    }

    private func generatedFiles() -> [(path: String, content: [UInt8])] {
        let resolver: String = ResolverFiles.makeResolvConf(
            hostResolvConf: FileBytes.read("/etc/resolv.conf") ?? [], range: plan.ownAddress.ranges.own)
        let hosts: String = ResolverFiles.makeEtcHosts(
            for: plan.configuration.workload, address: plan.ownAddress.v4,
            hostName: plan.image?.hostName ?? ResolverFileWriter.hostName(),
            systemHostsFile: plan.image == nil ? FileBytes.read("/etc/hosts") ?? [] : [],
            hasState: plan.configuration.hasState, aliases: plan.configuration.names,
            callsOwnInstances: plan.configuration.callsOwnInstances)
        return [
            (plan.instanceDirectory + "/resolv.conf", Array(resolver.utf8)),
            (plan.instanceDirectory + "/hosts", Array(hosts.utf8)),
        ]
    }

    private static func hostResolverFileStamps() -> [FileChangeMetadata?] {
        sources.map { path in
            var status = stat()
            return stat(path, &status) == 0 ? FileChangeMetadata(status) : nil
        }
    }

    private static func hostName() -> String {
        var name = [CChar](repeating: 0, count: 256)
        guard gethostname(&name, name.count - 1) == 0 else { return "" }
        return OSString(name).description
    }
}
