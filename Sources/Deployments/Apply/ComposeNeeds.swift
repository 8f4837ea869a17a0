// What services of a compose project need on the disk before they start: images that are built, and files that the
// project itself holds.

import Applications
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import SystemIO
import Workloads

package struct ComposeNeeds {
    package let paths: MeshPaths
    /// Whether images are fetched and built anew that are here.
    package let isAnew: Bool
    /// Whether those that are built are built anew, and others left alone.
    package var buildsAnew: Bool

    package init(paths: MeshPaths, isAnew: Bool, buildsAnew: Bool = false) {
        self.paths = paths
        self.isAnew = isAnew
        self.buildsAnew = buildsAnew
    }

    /// - Parameter project: all services, whose images these may begin with.
    package func complete(_ workloads: [AppliedWorkload], among project: [AppliedWorkload]? = nil)
        throws(Complaint)
    {
        // With --pull, a workload's own image is fetched below.
        let followed = workloads.filter { !isAnew || $0.configuration.image.name.isEmpty }
        ImageStore(paths: paths).follow(followed.flatMap { $0.compose?.followedImages ?? [] })
        let services = workloads.compactMap(\.compose).flatMap(\.services)
        var builds = ImageBuilds(
            (project ?? workloads).compactMap(\.compose).flatMap(\.services), paths: paths,
            isAnew: isAnew || buildsAnew,
            pulls: isAnew)
        let wanted =
            workloads.filter { $0.compose == nil }.map { ($0.configuration.image.name, .whenMissing) }
            + services.map { ($0.configuration.image.name, $0.pulling) }
        var fetched: Set<String> = []
        for (image, pulling) in wanted where !image.isEmpty && fetched.insert("\(pulling) \(image)").inserted
        {
            let name = try ImageArgument.name(image)
            if !builds.makes(name) { try fetch(name, pulling) }
        }
        for service in services where service.build != nil {
            try builds.build(try ImageArgument.name(service.configuration.image.name))
        }
        for case let workload? in workloads.map(\.compose) {
            for file in workload.files { try keep(file, of: workload.configuration.workload.namespace) }
        }
        try SharedVolumes.adopt(workloads, in: paths)
        BindFolders.make(workloads, in: paths)
    }

    // MARK: Images

    /// Where more is asked for than that there is one.
    private func fetch(_ name: ImageName, _ pulling: ComposeWorkload.Pulling) throws(Complaint) {
        let store = ImageStore(paths: paths)
        if pulling == .never {
            guard store.image(name) == nil else { return }
            throw Complaint(
                "the image \(name.familiar) isn't here, and pull_policy: never keeps it from being fetched",
                fix: "mesh image pull \(name.familiar), or mesh image import FILE")
        }
        if isAnew || pulling == .always {
            do throws(Complaint) { _ = try store.bring(ImageSource(of: name), as: name) } catch {
                // A file's habit is no reason to stay down while a registry is away.
                guard !isAnew, store.image(name) != nil else { throw error }
                store.warnOfStale(name, error)
            }
        }
    }

    // MARK: Files

    /// A volume that is one file.
    private func keep(_ file: ComposeWorkload.KeptFile, of namespace: String) throws(Complaint) {
        let place = paths.volumeFolder(file.name, of: namespace)
        try PrivateFolder.make(FilePath.folder(of: place), in: paths)
        let content: [UInt8]
        switch file.content {
        case .text(let text): content = Array(text.utf8)
        case .copy(let path): content = try FileContent.read(path, atMost: 64 << 20)
        case .output(let command): content = try SecretSources.output(of: command)
        }
        let draft = "\(place).\(getpid())"
        try FileContent.write(content, to: draft)
        guard Durable.sync(draft) else { throw DiskRoom.failure(place) }
        chmod(draft, mode_t(file.mode))
        if let owner = file.owner, owner != "0:0", let launcher = ProgramSearch.own("mesh-launch") {
            let run = try ToolRun.run([launcher, "--inside-ids", "chown", owner, draft])
            guard run.hasSucceeded else {
                unlink(draft)
                throw Complaint(
                    "\(file.name) can't belong to \(owner): \(ImageTrouble.lastWords(run.complaints))",
                    fix: "take uid and gid out, or have subordinate ids set aside (usermod --add-subuids)")
            }
        }
        guard Durable.rename(draft, to: place) else {
            throw Complaint("\(place) can't be written: \(errorText(errno))", fix: "check its directory")
        }
    }
}
