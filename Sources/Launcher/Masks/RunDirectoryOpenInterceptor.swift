// Blocks each open(2) of a file directly in a workload's /run until the host's /run has the same file under that name.
//
// Theory of operation
//
//   A program creates files in its private view (`RunDirectoryView`), so two programs can create different files with the same
//   name. The kernel asks init for permission before completing an open there, and init then links the file into the host's
//   /run. The link is atomic, so exactly one file gets the name. Opening any other file fails before its program can lock or
//   write it.
//
//   The same events identify which writes came from the workload.
//
//   Only the host's real root can receive these events. Without them, opens aren't blocked, and conflicts are reported afterwards.

import CLinuxShims
import Glibc

final class RunDirectoryOpenInterceptor {
    /// The descriptor for the kernel's file events, or -1 if they are unavailable. Call `readOpenAndWriteEvents` when it is readable.
    let descriptor: Int32
    /// The time of the workload's last write to each file, by inode number.
    var writes: [UInt64: FileTime] = [:]

    /// Descriptors of the files whose opens are blocked until they are allowed or denied.
    private var opens: [Int32] = []

    /// The maximum number of pending opens, each of which uses a descriptor. Further events stay queued in the kernel.
    private static let eventsMaximum: Int = 256

    init(_ descriptor: Int32) { self.descriptor = descriptor }

    /// Returns a descriptor for file events. Returns -1 if the launcher isn't root, the workload doesn't see the host's /run, or
    /// the kernel refuses. Must be called before entering a user namespace.
    static func makeFileEventsDescriptorIfNeeded(for plan: LaunchPlan) -> Int32 {
        let images: [ImageLaunchPlan?] = [plan.image] + plan.parts.map(\.image)
        let seesRun: Bool = images.contains { image in
            image?.volumes.contains { volume in
                guard case .host(let source) = volume.source else { return false }
                return plan.masks.runDirectories.contains {
                    PathMaskPlan.isPathWithin(directory: source, path: $0)
                }
            } ?? true
        }
        return seesRun && geteuid() == 0 ? mesh_new_file_events() : -1
    }

    /// Starts intercepting opens in `directory`, and returns whether that succeeded. Init itself must not open files through that
    /// directory.
    func startInterceptingOpens(in directory: Int32) -> Bool {
        descriptor >= 0 && mesh_watch_files(descriptor, directory) == 0
    }

    /// Reads the kernel's events.
    func readOpenAndWriteEvents() {
        var event = mesh_file_event()
        for _ in 0..<max(0, RunDirectoryOpenInterceptor.eventsMaximum - opens.count) {
            guard descriptor >= 0, mesh_next_file_event(descriptor, &event) == 0 else { return }
            guard event.is_open == 0 else {
                opens.append(event.file)
                continue
            }
            if let file = RunDirectoryEntryStatus(event.file) { writes[file.inode] = file.modified }
            close(event.file)
        }
    }

    /// Allows or denies all pending opens.
    ///
    /// - Parameter admits: returns whether to allow an open, given the file's descriptor and name.
    func allowOrDenyPendingOpens(_ admits: (Int32, OSString) -> Bool) {
        readOpenAndWriteEvents()
        while !opens.isEmpty {
            let file: Int32 = opens.removeFirst()
            var path = [UInt8](repeating: 0, count: Int(PATH_MAX))
            let count: Int = max(0, readlink("/proc/self/fd/\(file)", &path, path.count))
            let name = OSString(Array(path[..<count].split(separator: UInt8(ascii: "/")).last ?? []))
            _ = mesh_answer_open(descriptor, file, admits(file, name) ? 1 : 0)
            close(file)
        }
    }
}
