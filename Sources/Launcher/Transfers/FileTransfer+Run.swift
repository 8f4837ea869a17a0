// Runs a step of `mesh cp` in a process that has entered the workload's mount namespace.
//
// Every path is opened with `RESOLVE_IN_ROOT`, so that no symlink, even in /proc, can escape the workload's root.

import CLinuxShims
import Glibc
import SystemIO
import Workloads

extension FileTransfer {
    /// The file transfer that this launch should run on a stopped instance, read from the environment; nil for a normal launch.
    static var fromEnvironment: FileTransfer? {
        MeshDirectorySetup.environmentVariable(variableName).flatMap(FileTransfer.init(variableValue:))
    }

    /// Runs the transfer and exits. `rights` specifies the image's user, and is nil for a program that runs without an image.
    func runAndExit(imageCredentials rights: ImageProcessCredentials?) -> Never {
        ChildProcess.resetSignals()
        let root = WorkloadRootDirectory()
        let top: [UInt8] = Array(directory.utf8)
        do throws(FileTransferError) {
            let found: Result<Int32, FileTransferError> = Result { () throws(FileTransferError) in
                try root.open(top, Int32(MESH_PLACE_ONLY) | O_DIRECTORY)
            }
            switch action {
            case .test: _exit((try? found.get()) == nil ? 1 : 0)
            case .pack:
                var packer = TarPacker(root, directory: top)
                _exit(try packer.writeArchive(of: Array(name.utf8), followsLink: followsLink) ? 0 : 1)
            case .unpack:
                _ = try found.get()
                let user: ImageUser? = rights?.isAlone == false ? rights?.user : nil
                var unpacker = TarUnpacker(root, directory: top) { header in
                    user.map { keepsOwners ? (header.owner, header.group) : ($0.userID, $0.groupID) }
                }
                try unpacker.unpack()
                _exit(0)
            }
        } catch {
            error.printToStandardError()
            _exit(1)
        }
    }
}

struct FileTransferError: Error {
    private let text: String

    init(_ text: String) { self.text = text }

    init(_ action: String, _ path: [UInt8], _ reason: String = errorText(errno)) {
        // Replace ASCII control characters, because a workload could use them in a file name to send escape sequences to the
        // user's terminal.
        let shown: [UInt8] = path.map { $0 < 0x20 || $0 == 0x7F ? UInt8(ascii: "?") : $0 }
        text = "cannot \(action) \(String(decoding: shown, as: UTF8.self)): \(reason)"
    }

    func printToStandardError() { _ = FileBytes.write(Array("mesh: \(text)\n".utf8), to: STDERR_FILENO) }
}

struct WorkloadRootDirectory {
    static let slash: UInt8 = UInt8(ascii: "/")

    private let descriptor: Int32 = Glibc.open("/", Int32(MESH_PLACE_ONLY) | O_DIRECTORY)

    static func joinPath(_ directory: [UInt8], _ name: some Sequence<UInt8>) -> [UInt8] {
        directory + (directory.last == slash ? [] : [slash]) + name
    }

    func open(_ path: [UInt8], _ flags: Int32) throws(FileTransferError) -> Int32 {
        let file: Int32 = mesh_open_inside(descriptor, OSString(path).cString, flags)
        guard file >= 0 else { throw FileTransferError("open", path) }
        return file
    }
}
