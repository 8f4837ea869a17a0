import Foundation
import Glibc

/// The host's processes, as /proc shows them.
enum Processes {
    static func children(of parent: Int) -> [Int] {
        ProcessFile.read("/proc/\(parent)/task/\(parent)/children").split(separator: " ").compactMap {
            Int($0)
        }
    }

    static func descendants(of parent: Int) -> [Int] {
        children(of: parent).flatMap { [$0] + descendants(of: $0) }
    }

    /// The real user id, as the host sees it.
    static func user(of process: Int) -> Int? { numbers("Uid", of: process).first }

    /// Private memory that can't be shared with other processes of its kind, in bytes.
    static func memory(of process: Int) -> Int { (numbers("RssAnon", of: process).first ?? 0) * 1024 }

    /// Bytes of executables and libraries that are mapped at the moment.
    static func mappedBytes(of process: Int) -> Int? {
        numbers("RssFile", of: process).first.map { $0 * 1024 }
    }

    static func isAlive(_ process: Int) -> Bool {
        let state = field("State", of: process)
        return state != nil && state?.hasPrefix("Z") != true
    }

    static func isStopped(_ process: Int) -> Bool { field("State", of: process)?.hasPrefix("T") == true }

    private static func numbers(_ name: String, of process: Int) -> [Int] {
        (field(name, of: process) ?? "").split(whereSeparator: { $0 == "\t" || $0 == " " }).compactMap {
            Int($0)
        }
    }

    private static func field(_ name: String, of process: Int) -> String? {
        let line = ProcessFile.read("/proc/\(process)/status").split(separator: "\n").first {
            $0.hasPrefix(name + ":")
        }
        return line.map { $0.dropFirst(name.count + 1).trimmingCharacters(in: .whitespaces) }
    }
}

extension Mesh {
    /// The processes that run one of this mesh's own executables.
    func processes(of executable: String) throws -> [Int] {
        try FileManager.default.contentsOfDirectory(atPath: "/proc").compactMap { Int($0) }.filter {
            Link.target(of: "/proc/\($0)/exe") == "\(bin)/\(executable)" && Processes.isAlive($0)
        }
    }
}

enum ProcessFile {
    /// A file of /proc, whose length is told as zero; empty where it can't be read.
    static func read(_ path: String) -> String {
        let descriptor = open(path, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { return "" }
        defer { close(descriptor) }
        // Unoptimized code fills an array byte by byte, which would take longer than the reading.
        let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: 1 << 16, alignment: 1)
        defer { buffer.deallocate() }
        var bytes = Data()
        while true {
            let count = Glibc.read(descriptor, buffer.baseAddress, buffer.count)
            guard count > 0 else { return String(decoding: bytes, as: UTF8.self) }
            bytes.append(buffer.baseAddress!.assumingMemoryBound(to: UInt8.self), count: count)
        }
    }
}

enum Link {
    /// Where a symbolic link leads, also one of /proc, whose length is told wrong.
    static func target(of path: String) -> String? {
        let buffer = UnsafeMutablePointer<CChar>.allocate(capacity: Int(PATH_MAX) + 1)
        defer { buffer.deallocate() }
        let count = readlink(path, buffer, Int(PATH_MAX))
        guard count > 0 else { return nil }
        buffer[count] = 0
        return String(cString: buffer)
    }
}

extension Processes {
    /// The name of its program, as the kernel has it.
    static func name(of process: Int) -> String? {
        let text = ProcessFile.read("/proc/\(process)/comm")
        return text.isEmpty ? nil : String(text.dropLast())
    }

    /// Whether it is in the foreground of its terminal: its process group is the terminal's.
    static func isForeground(_ process: Int) -> Bool {
        let fields = ProcessFile.read("/proc/\(process)/stat").split(separator: ")").last?.split(
            separator: " ")
        // After the name: state, parent, group, session, terminal, the terminal's group (proc(5)).
        guard let fields, fields.count > 5 else { return false }
        return fields[2] == fields[5]
    }
}

extension Mesh {
    /// The process of this mesh's node.
    func nodeProcess() -> Int? {
        let names = try? FileManager.default.contentsOfDirectory(atPath: "/proc")
        return (names ?? []).compactMap { Int($0) }.first { process in
            ProcessFile.read("/proc/\(process)/cmdline").hasPrefix(bin + "/mesh-node")
        }
    }
}
