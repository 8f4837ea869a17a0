// Holds each open of a file directly in a workload's /run until the host has the same file under that name.
//
// Theory of operation
//
//   A program creates its files in its own view (`RunView`), so two programs can create two files with one name. The kernel
//   asks init before it completes an open there, and init then links the file into the host's /run. That link is atomic, and
//   so exactly one file gets the name. The open of any other file fails, before its program could lock or write it.
//
//   The same events tell which writes are the workload's own.
//
//   Only the host's real root gets such events. Without them the gate stays open, and a conflict is reported afterwards.

import CLinuxShims
import Glibc

final class RunGate {
    /// Readable when `collect` has work; -1 if the kernel sends no events.
    let descriptor: Int32
    /// The time of the workload's last write to each file, by inode number.
    var writes: [UInt64: FileTime] = [:]

    /// Descriptors of the files whose opens wait for an answer.
    private var opens: [Int32] = []

    /// Each waiting open takes a descriptor. Further events stay in the kernel until these have their answers.
    private static let eventsMaximum: Int = 256

    init(_ descriptor: Int32) { self.descriptor = descriptor }

    /// Call this before entering a user namespace. Returns -1 if the workload can't write to /run, or the kernel refuses.
    static func makeDescriptor(for plan: LaunchPlan) -> Int32 {
        let images: [ImagePlan?] = [plan.image] + plan.parts.map(\.image)
        let seesRun: Bool = images.contains { image in
            image?.volumes.contains { volume in
                guard case .host(let source) = volume.source else { return false }
                return plan.masks.runDirectories.contains { MaskPlan.holds(source, $0) }
            } ?? true
        }
        return seesRun && geteuid() == 0 ? mesh_new_file_events() : -1
    }

    /// - Returns: whether opens in the directory wait for this gate. Init itself must not open files through that directory.
    func watch(_ directory: Int32) -> Bool { descriptor >= 0 && mesh_watch_files(descriptor, directory) == 0 }

    /// Reads the kernel's events.
    func collect() {
        var event = mesh_file_event()
        for _ in 0..<max(0, RunGate.eventsMaximum - opens.count) {
            guard descriptor >= 0, mesh_next_file_event(descriptor, &event) == 0 else { return }
            guard event.is_open == 0 else {
                opens.append(event.file)
                continue
            }
            if let file = RunFile(event.file) { writes[file.inode] = file.modified }
            close(event.file)
        }
    }

    /// - Parameter admits: decides about the open of a file, given its descriptor and its name.
    func answerOpens(_ admits: (Int32, SystemText) -> Bool) {
        collect()
        while !opens.isEmpty {
            let file: Int32 = opens.removeFirst()
            var path = [UInt8](repeating: 0, count: Int(PATH_MAX))
            let count: Int = max(0, readlink("/proc/self/fd/\(file)", &path, path.count))
            let name = SystemText(Array(path[..<count].split(separator: UInt8(ascii: "/")).last ?? []))
            _ = mesh_answer_open(descriptor, file, admits(file, name) ? 1 : 0)
            close(file)
        }
    }
}
