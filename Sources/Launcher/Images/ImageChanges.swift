// A workload's changes to its image's files, and its private volumes.
//
//   STATE/images/changes/run/INSTANCE            of a plain launch, with which it goes
//                       /kept/NAMESPACE/NAME/N   of a managed workload: there at the next start of the same image and volumes
//
//   upper, work     of the overlay
//   volumes         those that the image itself asks for
//   scratch         directories that its programs share on the disk; `scratch-base` says whose they are
//   base            what `upper` lies over
//   lock            held by the launcher until the program has exited
//   transfer-lock   held by `mesh cp` while it uses the files of a stopped instance; a start waits for it
//   programs/NAME   the same of further programs that have images of their own
//
// Their files may belong to ids that only the user namespace has, and so they are removed inside it.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

struct ImageChanges {
    let directory: String
    let isKept: Bool
    private let images: String
    private let held = HeldLock()

    /// Shared by the copies of this value.
    private final class HeldLock { var file: Int32? }

    var upper: String { directory + "/upper" }
    var work: String { directory + "/work" }
    var scratch: String { directory + "/scratch" }

    /// The path relative to the images directory, for the overlay's options.
    var inImages: String { String(directory.dropFirst(images.count + 1)) }

    func volume(at target: String) -> String {
        MeshPaths.imageVolume(at: target, in: directory)
    }

    /// For a plan that is only looked at.
    init(planned paths: MeshPaths) {
        images = paths.imagesDirectory
        directory = paths.imageChangesDirectory + "/none"
        isKept = false
    }

    /// The changes of one launch, which `start` makes.
    init(of instance: InstanceID, in paths: MeshPaths) {
        images = paths.imagesDirectory
        isKept = false
        directory = "\(paths.imageChangesDirectory)/run/\(instance.bytes.prefix(8).hex)"
    }

    /// The changes of another program of the same launch, which are removed with the first program's.
    init(of program: String, beside first: ImageChanges) {
        self.init(
            directory: "\(first.directory)/programs/\(program)", isKept: first.isKept, images: first.images)
    }

    init(
        keptOf program: String, beside first: ImageChanges, over base: String
    ) throws(LaunchFailure) {
        self.init(of: program, beside: first)
        try make()
        guard try lock() else {
            throw LaunchFailure(
                "\(directory) is in use by another instance of this workload",
                fix: "try again after it has exited")
        }
        try begin(over: base)
    }

    /// To be called once the first program's directories exist.
    func startBeside() throws(LaunchFailure) {
        guard !isKept else { return }
        try make()
        try begin(over: "")
    }

    /// A managed workload's directories exist by now.
    func start() throws(LaunchFailure) {
        guard !isKept else { return }
        // Until the directory is locked, nobody may look for dead ones.
        try ImageChanges.makeDirectories(images, ["changes", "run"])
        let gate = open(images + "/changes/run", O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { if gate >= 0 { close(gate) } }
        flock(gate, LOCK_EX)
        try make()
        guard try lock() else {
            throw LaunchFailure(
                "\(directory) is in use by another instance of this workload",
                fix: "try again after it has exited")
        }
        try begin(over: "")
    }

    /// The workload's earlier changes, from its first instance that isn't running.
    ///
    /// - Parameter base: what they must lie over; else they begin again.
    init(keptOf workload: WorkloadName, over base: String, in paths: MeshPaths) throws(LaunchFailure) {
        var number = Directories.environment(MeshPaths.instanceNumberName).flatMap { Int($0) } ?? 0
        while true {
            self.init(
                directory: "\(paths.managedChangesDirectory(workload))/\(number)", isKept: true,
                images: paths.imagesDirectory)
            try make()
            let gate: Int32 = try waitForTransfers()
            defer { close(gate) }
            if try lock() { break }
            number += 1
        }
        try begin(over: base)
    }

    /// The changes of a stopped instance, for `mesh cp`. They are never discarded here.
    init(stopped workload: WorkloadName, over base: String, in paths: MeshPaths) throws(LaunchFailure) {
        let number: Int = Directories.environment(MeshPaths.instanceNumberName).flatMap { Int($0) } ?? 0
        self.init(
            directory: "\(paths.managedChangesDirectory(workload))/\(number)", isKept: true,
            images: paths.imagesDirectory)
        try make()
        _ = try waitForTransfers()
        guard try lock() else {
            throw LaunchFailure("\(workload) is starting or stopping", fix: "try again")
        }
        guard FileBytes.text(directory + "/base") ?? base == base else {
            throw LaunchFailure(
                "the image or the volumes of \(workload) have changed since it last ran",
                fix: "start the workload first")
        }
        try begin(over: base)
    }

    /// - Returns: a descriptor that keeps further transfers out while it is open.
    private func waitForTransfers() throws(LaunchFailure) -> Int32 {
        let path: String = directory + "/transfer-lock"
        let file: Int32 = try checked(
            open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0o600), "cannot create \(path)")
        flock(file, LOCK_EX)
        return file
    }

    private init(directory: String, isKept: Bool, images: String) {
        self.directory = directory
        self.isKept = isKept
        self.images = images
    }

    private func make() throws(LaunchFailure) {
        try ImageChanges.makeDirectories(images, inImages.split(separator: "/").map(String.init))
    }

    /// Makes each part inside the one before it.
    private static func makeDirectories(_ top: String, _ parts: [String]) throws(LaunchFailure) {
        var path = top
        for part in parts {
            path += "/\(part)"
            try Directories.make(path, owner: geteuid(), setting: "MESH_STATE_DIR")
        }
    }

    private func lock() throws(LaunchFailure) -> Bool {
        let path = directory + "/lock"
        let file = try checked(open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0o600), "cannot create \(path)")
        guard flock(file, LOCK_EX | LOCK_NB) == 0 else {
            close(file)
            return false
        }
        held.file = file
        return true
    }

    /// Lets the next launch take the changes. Call it once no process of the workload runs.
    func unlock() { if let file = held.file.take() { close(file) } }

    private func begin(over base: String) throws(LaunchFailure) {
        let known = FileBytes.text(directory + "/base")
        if known != base {
            // Removed at the end: its files may be out of this process's reach.
            for part in [upper, work] where Directories.exists(part) {
                let gone = "\(part).gone-\(getpid())"
                try checked(rename(part, gone), "cannot rename \(part) for removal")
            }
            try record(base, in: directory + "/base")
        }
        for (part, mode): (String, mode_t) in [
            (upper, 0o755), (work, 0o700), (directory + "/volumes", 0o700),
        ] {
            guard !Directories.exists(part) else { continue }
            try checked(mkdir(part, mode), "cannot create the directory \(part)") { _ in "free disk space"
            }
            // Whatever the caller's umask is: the first becomes the program's root.
            chmod(part, mode)
            // On Btrfs, a file that the program syncs doesn't take the mode of its directory along.
            if isKept, part == upper { _ = Durable.sync(part) }
        }
    }

    /// If a power failure lost this file, the next start would discard all that the program has written.
    private func record(_ base: String, in file: String) throws(LaunchFailure) {
        try checked(FileBytes.replace(file, with: Array(base.utf8), isDurable: isKept))
    }

    /// Puts the scratch directories of another version aside.
    ///
    /// - Parameter base: nil where this version has none.
    func renewScratch(over base: String?) throws(LaunchFailure) {
        guard base != FileBytes.text(scratch + "-base") else { return }
        if Directories.exists(scratch) {
            try checked(
                rename(scratch, "\(scratch).gone-\(getpid())"), "cannot rename \(scratch) for removal")
        }
        if let base {
            try record(base, in: scratch + "-base")
        } else {
            unlink(scratch + "-base")
        }
    }

    // MARK: The end

    /// Removes obsolete changes, of this launch and of killed ones.
    ///
    /// - Parameter namespace: user namespace A; nil before there was one.
    func finish(in namespace: Int32?) {
        var over = isKept ? [] : [directory]
        if isKept {
            let programs = FileBytes.names(in: directory + "/programs").map { "\(directory)/programs/\($0)" }
            for place in [directory] + programs {
                over += FileBytes.names(in: place).filter { $0.includes(".gone-") }.map { "\(place)/\($0)" }
            }
        }
        let launches = "\(images)/changes/run"
        let gate = open(launches, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        flock(gate, LOCK_EX)
        for name in FileBytes.names(in: launches) where !over.contains("\(launches)/\(name)") {
            let lock = open("\(launches)/\(name)/lock", O_RDWR | O_CLOEXEC)
            if lock >= 0, flock(lock, LOCK_EX | LOCK_NB) == 0 { over.append("\(launches)/\(name)") }
            if lock >= 0 { close(lock) }
        }
        if gate >= 0 { close(gate) }
        guard !over.isEmpty else { return }
        let child: pid_t? = ChildProcess.fork {
            if let namespace { _ = mesh_enter_namespace(namespace, Int32(MESH_NEW_USER)) }
            for path in over { _ = try? removeTree(path) }
            return 0
        }
        if let child { ChildProcess.wait(for: child) }
    }
}
