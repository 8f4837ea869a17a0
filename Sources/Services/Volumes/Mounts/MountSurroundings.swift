// Collects facts about this host and the other hosts. `MountRoleAssigner` needs these facts to classify a project's mounts.

import Applications
import Glibc
import HostClient
import HostSupport
import Identity
import Placement
import Workloads

extension MountRoleAssigner.HostAndDeploymentFacts {
    package init(_ hosts: [HostStatus], _ paths: MeshPaths) {
        self.init()
        stateDirectory = paths.state
        host = ImageServerWorkload.localHostName(paths) ?? ""
        storedVolumes = Set(hosts.flatMap(\.volumes) + ManagedVolume.all(in: paths).map(\.qualifiedName))
        var bindPaths: BindMountPathMap?
        bindDirectory = { title in
            bindPaths = bindPaths ?? BindMountPathMap(paths)
            return bindPaths?.all[title]
        }
        standing = DeploymentOrderDiskReader.specs(in: paths).sorted { $0.key < $1.key }.map(\.value)
        for host in hosts {
            for slot in host.assignments.keys {
                running[slot.workload, default: []].insert(host.host)
            }
        }
        movesAll = hosts.allSatisfy { $0.details.lineages != nil }
        kind = { path in
            var status = stat()
            guard stat(path, &status) == 0 else { return .missing }
            let type: mode_t = status.st_mode & S_IFMT
            return type == S_IFDIR ? .directory : type == S_IFREG ? .file : .special
        }
        obstacleToTravel = FileArchive.archivingProblem(in:)
        binds = WritableBindMounts { path in
            var target = [CChar](repeating: 0, count: Int(PATH_MAX))
            let count: Int = readlink(path, &target, target.count)
            return count > 0
                ? String(decoding: target[..<count].map { UInt8(truncatingIfNeeded: $0) }, as: UTF8.self)
                : nil
        }
        for spec in standing {
            if let configuration = spec.configurationWithoutPeers {
                binds.addWritableMounts(of: configuration, spec: spec)
            }
        }
    }
}
