import Glibc
import HostSupport
import ReplicatedState
import SystemIO

/// Reads and writes state export files. A written file is newly created, private to its owner, and synced to disk.
enum StateExportFile {
    static func write(_ bytes: [UInt8], to path: String) throws(CommandError) {
        do { try FileBytes.create(path, with: bytes) } catch {
            let reason: String = errorText(error.code)
            switch error.call {
            case "open": throw CommandError("cannot create \(path): \(reason)", fix: "specify a new file")
            case "fsync":
                throw CommandError("cannot sync \(path) to disk: \(reason)", fix: "check the disk")
            default: throw CommandError("cannot write \(path): \(reason)", fix: "free disk space")
            }
        }
    }

    static func read(_ path: String) throws(CommandError) -> StateLogContents {
        let file = open(path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else {
            throw CommandError(
                "cannot read \(path): \(errorText(errno))", fix: "check its name and permissions",
                exitCode: 2)
        }
        defer { close(file) }
        // Check the header first: the file may be anything, of any size.
        var bytes = try FileContent.read(file, named: path, atMost: StateFileHeader.bytes)
        guard let header = StateFileHeader(bytes), header.kind == .export else {
            throw CommandError(
                "\(path) is not a state export", fix: "specify a file created by mesh state export",
                exitCode: 2)
        }
        var reader = StateExportReader()
        var contents = StateLogContents(group: header.group)
        while !bytes.isEmpty {
            reader.appendInput(bytes)
            do {
                while let item = try reader.next() {
                    switch item {
                    case .group, .end: break
                    case .chunk(let chunk): contents.chunks.append(chunk)
                    case .record(let type, let payload):
                        contents.records.append(.init(sequence: 0, type: type, payload: payload))
                    }
                }
            } catch { throw damagedFileError(path, error) }
            bytes = try FileContent.read(file, named: path, atMost: 1 << 20)
        }
        do { try reader.verifyComplete() } catch { throw damagedFileError(path, error) }
        return contents
    }

    private static func damagedFileError(_ path: String, _ error: StateExportReader.MalformedExport)
        -> CommandError
    {
        CommandError("\(path): \(error)", fix: "use another export", exitCode: 2)
    }
}
