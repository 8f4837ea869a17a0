// The files of one of several programs, where it has an image of its own.
//
// Theory of operation
//
//   init ─ fork ─► maker: its own copy of the host's mounts, and of them the image's tree, as ImageMounts makes it
//        ─ the workload's user namespace ─► maker: enters it, and copies the mounts there, where they are locked
//        ◄─ the mounts, and that copy ─
//
//   The maker ends, and init keeps both for every run of the program. A run as process 1 makes its own copy
//   (`ProgramNamespace`). Network and host's name are the workload's.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

/// A program of the workload, with the plan of its own image.
struct ImagePart {
    let name: String
    let image: ImagePlan
    let command: [SystemText]
    let environment: [SystemText]
}

/// A directory in memory that several programs share.
struct SharedMemory: Equatable {
    let path: String
    /// The size limit, or 0.
    let bytes: UInt64

    /// Lists each directory once, with the largest size that is asked for.
    static func all(_ configuration: WorkloadConfiguration, in directory: String) -> [SharedMemory] {
        var sizes: [String: UInt64] = [:]
        for volume in configuration.images.flatMap(\.volumes) {
            guard case .memory(let bytes) = volume.source, !volume.sharing.isEmpty, !volume.isDockerSocket,
                volume.scratch == nil
            else { continue }
            sizes[volume.sharing] = max(sizes[volume.sharing] ?? 0, bytes)
        }
        return sizes.sorted { $0.key < $1.key }.map {
            SharedMemory(path: place($0.key, in: directory), bytes: $0.value)
        }
    }

    static func place(_ name: String, in directory: String) -> String { "\(directory)/memory-\(name)" }
}

struct ImagePartMaker {
    let part: ImagePart
    private let channel: Int32
    private let process: pid_t

    /// Returns as soon as it has its own copy of the mounts, and goes on beside the caller.
    init(_ part: ImagePart, _ plan: LaunchPlan) throws(LaunchFailure) {
        let (own, makers) = try Packet.pair()
        let child: pid_t = try Spawn.fork("a process", parentDeathSignal: SIGKILL) {
            close(own)
            ImagePartMaker.run(part, plan, makers)
        }
        close(makers)
        self.part = part
        channel = own
        process = child
        guard case .packet(let packet) = Packet.receive(from: own), packet.bytes == [0] else {
            throw LaunchFailure("the files of \(part.name) can't be made", fix: "see mesh check")
        }
    }

    private static func run(_ part: ImagePart, _ plan: LaunchPlan, _ channel: Int32) -> Never {
        do throws(LaunchFailure) {
            try checked(mesh_unshare(Int32(MESH_NEW_MOUNTS)), "can't make a mount namespace")
            Packet.send([0], to: channel)
            try ImageMounts(image: part.image, plan: plan).apply()
            guard case .packet(let packet) = Packet.receive(from: channel),
                let user = packet.descriptors.first
            else { _exit(ExitCode.ownFailure) }
            let unlocked: Int32 = try ProgramNamespace.own("mnt")
            try checked(mesh_enter_namespace(user, Int32(MESH_NEW_USER)), "can't enter the workload")
            try checked(mesh_unshare(Int32(MESH_NEW_MOUNTS)), "can't copy the mounts")
            Packet.send([0], descriptors: [try ProgramNamespace.own("mnt"), unlocked], to: channel)
            _exit(0)
        } catch {
            Packet.send(Array("\(part.name): \(error)".utf8), to: channel)
            _exit(ExitCode.ownFailure)
        }
    }

    /// - Parameter user: the workload's user namespace.
    /// - Returns: the program's mount namespaces in B and in A.
    func finish(in user: Int32) throws(LaunchFailure) -> (locked: Int32, unlocked: Int32) {
        Packet.send([0], descriptors: [user], to: channel)
        let answer = Packet.receive(from: channel)
        close(channel)
        ChildProcess.wait(for: process)
        guard case .packet(let packet) = answer else {
            throw LaunchFailure("the files of \(part.name) can't be made", fix: "see mesh check")
        }
        guard packet.descriptors.count == 2 else {
            throw LaunchFailure(String(decoding: packet.bytes, as: UTF8.self), fix: "")
        }
        return (packet.descriptors[0], packet.descriptors[1])
    }
}
