// The file system of a program that has its own image, in a workload with several programs.
//
// The init process builds the program's mount tree in the outer user namespace A (`WorkloadMounts`). Init then copies the tree
// into the inner user namespace B, where the mounts are locked. Init keeps both trees for all runs of the program. A program that
// runs as PID 1 creates its own copy for each run (`ProgramPIDNamespace`). The program shares the workload's network and
// hostname.

import Glibc
import Primitives
import Workloads

/// The settings for launching a program that has its own container image: how to set up the image, the command and the environment.
struct ProgramImagePlan {
    let name: String
    @Boxed private(set) var image: ImageLaunchPlan
    let command: [OSString]
    let environment: [OSString]
}

/// A directory in memory that several programs share.
struct SharedMemoryDirectory: Equatable {
    let path: String
    /// The directory's size limit in bytes, or 0 if none is set.
    let bytes: UInt64

    /// Returns the workload's shared memory directories, each once, with the largest requested size.
    static func sharedDirectories(of configuration: WorkloadConfiguration, under directory: String)
        -> [SharedMemoryDirectory]
    {
        var sizes: [String: UInt64] = [:]
        for volume in configuration.images.flatMap(\.volumes) {
            guard case .memory(let bytes) = volume.source, !volume.sharing.isEmpty, !volume.isDockerSocket,
                volume.scratch == nil
            else { continue }
            sizes[volume.sharing] = max(sizes[volume.sharing] ?? 0, bytes)
        }
        return sizes.sorted { $0.key < $1.key }.map {
            SharedMemoryDirectory(path: directoryPath($0.key, in: directory), bytes: $0.value)
        }
    }

    static func directoryPath(_ name: String, in directory: String) -> String {
        "\(directory)/memory-\(name)"
    }
}

extension ProgramImagePlan {
    /// Copies the mount namespace `unlocked` from the outer user namespace into the workload's user namespace. The kernel locks
    /// the mounts of such a copy. A child process does the work, because a process can't return to the outer user namespace.
    func makeLockedMountNamespace(copying unlocked: Int32, inUserNamespace user: Int32) throws(LaunchFailure)
        -> Int32
    {
        do throws(LaunchFailure) {
            return try ProgramSpawner.openDescriptorInChild("set up the file system") {
                () throws(LaunchFailure) in
                try MountSetup.enterMountNamespace(unlocked)
                try UserNamespace.enter(user)
                try MountSetup.unshareMountNamespace()
                return try ProgramPIDNamespace.openOwnNamespace(ofType: "mnt")
            }
        } catch { throw LaunchFailure("\(name): \(error.what)", fix: error.fix) }
    }
}
