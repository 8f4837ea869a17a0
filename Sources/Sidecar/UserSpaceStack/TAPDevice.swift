import CLinuxShims
import Glibc
import Identity
import Primitives
import SidecarLogic
import Workloads

/// Reads and writes frames on the workload's TAP device, queueing those that it can't accept immediately. libslirp's frames
/// aren't dropped while the queue has room, because each loss stalls a connection for a second.
struct TAPDevice {
    let descriptor: Int32
    private var queue: [[UInt8]] = []
    private(set) var droppedCount: UInt64 = 0
    private let buffer: UnsafeMutableRawBufferPointer
    /// Whether pure ACKs are delayed while a batch of frames is read, because a later ACK may supersede them.
    private var delays = false
    private var delayed: (acknowledgement: PureTCPAck, frame: [UInt8])?

    init(descriptor: Int32) {
        self.descriptor = descriptor
        // With offloads a frame may hold the largest IPv4 packet.
        buffer = .allocate(byteCount: EthernetFrame.headerCount + Int(UInt16.max), alignment: 16)
    }

    /// Enables TAP offloads if the launcher supports them, so that the kernel passes several TCP segments as one frame. This only
    /// saves system calls.
    func enableOffloads() {
        if getenv(MESH_TAP_OFFLOADS_VARIABLE) != nil { _ = mesh_set_tap_offloads(descriptor, 1) }
    }

    var isBlocked: Bool { !queue.isEmpty }

    var hardwareAddress: HardwareAddress? {
        var bytes: (UInt8, UInt8, UInt8, UInt8, UInt8, UInt8) = (0, 0, 0, 0, 0, 0)
        let result = withUnsafeMutableBytes(of: &bytes) {
            mesh_tap_hardware_address(descriptor, $0.bindMemory(to: UInt8.self).baseAddress)
        }
        guard result == 0 else { return nil }
        return HardwareAddress(withUnsafeBytes(of: bytes) { Array($0) })
    }

    /// Returns the next frame in a buffer that the next call overwrites, or nil if none is available.
    func read() -> UnsafeRawBufferPointer? {
        let count = Glibc.read(descriptor, buffer.baseAddress, buffer.count)
        guard count > 0 else { return nil }
        let frame = UnsafeMutableRawBufferPointer(rebasing: buffer[0..<count])
        OffloadedChecksum.writeChecksum(into: frame)
        return UnsafeRawBufferPointer(frame)
    }

    mutating func delayAcknowledgements() { delays = true }

    mutating func flushDelayedAcks() {
        delays = false
        writeDelayedAck()
    }

    private mutating func writeDelayedAck() {
        guard let frame = delayed?.frame else { return }
        delayed = nil
        frame.withUnsafeBytes { writeNow($0) }
    }

    mutating func write(_ frame: UnsafeRawBufferPointer) {
        guard delays else { return writeNow(frame) }
        let acknowledgement = PureTCPAck(frame.bytes)
        if let earlier = delayed?.acknowledgement {
            if let acknowledgement, earlier.isSuperseded(by: acknowledgement) {
                delayed = nil
            } else {
                writeDelayedAck()
            }
        }
        if let acknowledgement {
            delayed = (acknowledgement, Array(frame))
        } else {
            writeNow(frame)
        }
    }

    private mutating func writeNow(_ frame: UnsafeRawBufferPointer) {
        if queue.isEmpty, tryWrite(frame) { return }
        guard queue.count < Limits.stackFramesMaximum else {
            droppedCount &+= 1
            return
        }
        queue.append(Array(frame))
    }

    mutating func flush() {
        var sent = 0
        while sent < queue.count, queue[sent].withUnsafeBytes(tryWrite) { sent += 1 }
        queue.removeFirst(sent)
    }

    /// Writes a frame, and returns false if the device is full. Other errors, such as the device being down, drop the frame
    /// because waiting wouldn't help.
    private func tryWrite(_ frame: UnsafeRawBufferPointer) -> Bool {
        let count = Glibc.write(descriptor, frame.baseAddress, frame.count)
        return count >= 0 || errno != EAGAIN && errno != ENOBUFS
    }
}
