// Whether this host has the project files that orders name. The agent fetches them (`ProjectTransfer`).

import Glibc
import Placement
import SystemIO
import Workloads

extension Placing {
    /// Whether this host mounts the user's own directory. After its removal the applied content serves here too.
    func hasLive(_ files: ProjectDirectory) -> Bool {
        files.host == host && !FileBytes.names(in: files.path).isEmpty
    }

    func noteLiveFiles(of spec: WorkloadSpec) {
        if spec.projectDirectories.contains(where: hasLive) {
            facts.withLiveFiles.insert(spec.workload)
        } else {
            facts.withLiveFiles.remove(spec.workload)
        }
    }

    func obstacle(ofProjectFiles spec: WorkloadSpec) -> String? {
        spec.projectDirectories.first { access(paths.projectTree($0.digest), F_OK) != 0 && !hasLive($0) }
            .map { "the files of ./\($0.relativePath) haven't come there yet" }
    }

    /// The namespaces of which it has the files that were applied last.
    func namespacesWithFiles(_ specs: [WorkloadSpec]) -> Set<String> {
        Set(
            AppliedSource.latest(of: specs).filter {
                access(paths.projectArchive($0.value.digest), F_OK) == 0
            }.keys)
    }
}
