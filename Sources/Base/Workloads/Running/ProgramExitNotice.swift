import Primitives

/// Notifies the runner that an instance's program has exited, although the launch keeps running to deliver the program's last bytes.
///
/// The notice is sent through a FIFO in the instance's managed directory. The launcher opens the FIFO before switching users. A
/// runner that starts later can open the FIFO too.
package struct ProgramExitNotice: Hashable, Sendable {
    /// The environment variable that gives the launcher the FIFO's path.
    package static let variableName = "MESH_EXIT_NOTICE"
    package static let bytesMaximum = 64

    package var waitStatus: Int32

    package init(waitStatus: Int32) { self.waitStatus = waitStatus }

    package func encoded() -> [UInt8] { CBOR.array([.unsignedBitPattern(of: waitStatus)]).encoded() }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        waitStatus = try CBORFields(array: CBOR(canonical: bytes)).int32FromBitPattern(0, "waitStatus")
    }
}
