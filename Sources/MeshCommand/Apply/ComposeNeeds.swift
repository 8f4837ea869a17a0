// What services of a compose project need on the disk before they start: images that are built, and files that the
// project itself holds.

import Applications
import Glibc
import SidecarProtocol

struct ComposeNeeds {
    let paths: MeshPaths
    /// Whether images are fetched and built anew that are here.
    let isAnew: Bool

    func complete(_ workloads: [AppliedWorkload]) throws(Complaint) {
        // With --pull, a workload's own image is fetched below.
        let followed = workloads.filter { !isAnew || $0.configuration.image.name.isEmpty }
        ImageStore(paths: paths).follow(followed.flatMap { $0.compose?.followedImages ?? [] })
        var fetched: Set<String> = []
        for workload in workloads where !workload.configuration.image.name.isEmpty {
            let pulling = workload.compose?.pulling ?? .whenMissing
            guard fetched.insert("\(pulling) \(workload.configuration.image.name)").inserted else { continue }
            try fetch(workload)
        }
        for case let workload? in workloads.map(\.compose) {
            if workload.build != nil { try build(workload) }
            for file in workload.files { try keep(file, of: workload.configuration.workload.namespace) }
        }
        try SharedVolumes.adopt(workloads, in: paths)
        BindFolders.make(workloads, in: paths)
    }

    // MARK: Images

    /// Where more is asked for than that there is one.
    private func fetch(_ workload: AppliedWorkload) throws(Complaint) {
        guard workload.compose?.build == nil else { return }
        let name = try ImageArgument.name(workload.configuration.image.name)
        let store = ImageStore(paths: paths)
        let pulling = workload.compose?.pulling ?? .whenMissing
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

    /// By buildah, whose result is handed over as a layout of files.
    private func build(_ workload: ComposeWorkload) throws(Complaint) {
        guard let order = workload.build else { return }
        let store = ImageStore(paths: paths)
        let name = try ImageArgument.name(workload.configuration.image.name)
        guard isAnew || workload.pulling == .builds || store.image(name) == nil else { return }
        let folder = "\(paths.state)/builds"
        try PrivateFolder.make(folder, in: paths)
        let draft = "\(folder)/\(getpid())"
        defer { _ = try? ToolRun.run(["rm", "-rf", "--", draft, draft + ".file"]) }
        var words = ["buildah", "build", "--layers", "--tag", "mesh-build-\(getpid())"] + order.options
        // RUN lines need a runtime for containers otherwise.
        if !["crun", "runc"].contains(where: ComposeNeeds.isThere) { words += ["--isolation", "chroot"] }
        if let inline = order.inline {
            try write(Array(inline.utf8), to: draft + ".file")
            words += ["--file", draft + ".file"]
        }
        StandardError.write("mesh: builds \(name.familiar)\n")
        let built = try ComposeNeeds.run(words + ["--", order.context])
        guard built.hasSucceeded else {
            throw Complaint(
                "\(workload.file):\(order.line): \(workload.service) can't be built: "
                    + ImageTrouble.lastWords(built.complaints),
                fix: "try it by hand: buildah build \(order.context)")
        }
        let pushed = try ComposeNeeds.run(["buildah", "push", "mesh-build-\(getpid())", "oci:\(draft):image"])
        _ = try? ComposeNeeds.run(["buildah", "rmi", "mesh-build-\(getpid())"])
        guard pushed.hasSucceeded else {
            throw Complaint(
                "what was built of \(workload.service) can't be taken over: "
                    + ImageTrouble.lastWords(pushed.complaints), fix: "look whether the disk has room")
        }
        _ = try store.bring(ImageSource(place: "oci:\(draft):image", title: name.familiar), as: name)
    }

    private static func isThere(_ program: String) -> Bool {
        let path = getenv("PATH").map { String(cString: $0) } ?? ""
        return ProgramSearch.find(program, folder: "/", searchPath: path) != nil
    }

    private static func run(_ words: [String]) throws(Complaint) -> ToolRun {
        guard isThere(words[0]) else {
            throw Complaint(
                "build: needs buildah, which isn't installed",
                fix: "as root: apt install buildah; or build the image elsewhere, and name it by image:")
        }
        return try ToolRun.run(words, isShown: isatty(STDERR_FILENO) == 1)
    }

    // MARK: Files

    /// A volume that is one file.
    private func keep(_ file: ComposeWorkload.KeptFile, of namespace: String) throws(Complaint) {
        let place = paths.volumeFolder(file.name, of: namespace)
        try PrivateFolder.make(ComposeFolder.folder(of: place), in: paths)
        let content: [UInt8]
        switch file.content {
        case .text(let text): content = Array(text.utf8)
        case .copy(let path): content = try FileContent.read(path, atMost: 64 << 20)
        }
        let draft = "\(place).\(getpid())"
        try write(content, to: draft)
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
        guard rename(draft, place) == 0 else {
            throw Complaint("\(place) can't be written: \(errorText(errno))", fix: "check its folder")
        }
    }

    private func write(_ bytes: [UInt8], to path: String) throws(Complaint) {
        let file = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, 0o600)
        defer { if file >= 0 { close(file) } }
        guard file >= 0, writeAll(file, bytes) else {
            throw Complaint("\(path) can't be written: \(errorText(errno))", fix: "check its folder")
        }
    }
}
