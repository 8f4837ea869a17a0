// Programs that may read and write files of every owner that the workloads of images have.

import Glibc
import SidecarProtocol

enum InsideRun {
    static func run(_ words: [String], through pipe: ToolRun.Pipe? = nil) throws(Complaint) -> ToolRun {
        guard let launcher = ProgramSearch.own("mesh-launch") else {
            throw Complaint(
                "mesh-launch is neither beside mesh nor on the PATH", fix: "install all of mesh together")
        }
        return try ToolRun.run([launcher, "--inside-ids"] + words, through: pipe)
    }

    /// Runs a shell's script that unpacks what somebody else may have packed, an image or a volume: whatever lies in it,
    /// nothing but `folder` can be written.
    ///
    /// - Parameters:
    ///   - folder: one of mesh's own, which nobody else may enter (`PrivateFolder`).
    ///   - words: the script's arguments, from `$1` on.
    static func unpack(
        _ script: String, _ words: [String], into folder: String, makesDevices: Bool = false
    ) throws(Complaint) -> ToolRun {
        try run(
            (makesDevices ? [] : ["--no-devices"]) + ["--only", folder, "sh", "-c", script, "sh"] + words)
    }
}
