// The programs of a workload that has several, for `mesh ps`.

import Primitives
import SidecarProtocol

extension Instance {
    /// How its programs are, where it has several.
    static func programs(ofLauncher launcher: Int32, in paths: MeshPaths) -> [ProgramStanding] {
        let bytes = folder(ofLauncher: launcher, in: paths).flatMap { folder in
            try? FileContent.read(folder + "/" + MeshPaths.programsName, atMost: 1 << 16)
        }
        return bytes.flatMap { ProgramStanding.read($0) } ?? []
    }

    static func folder(ofLauncher launcher: Int32, in paths: MeshPaths) -> String? {
        folders(in: paths).first { folder in
            guard let record = try? FileContent.read(folder + "/launch", atMost: 4096),
                case .array(let parts)? = try? CBOR(canonical: record)
            else { return false }
            return parts.first == .unsigned(UInt64(launcher))
        }
    }
}
