import CLinuxShims
import Glibc
import Identity
import Primitives
import Transport
import Workloads

/// The entry point of the user-space stack's process: parses its arguments, enters the sandbox and runs the stack.
package enum UserSpaceStackMain {
    /// `mesh-sidecar userland-stack DATAPATH ADDRESS`.
    package static let subcommand = StackProcessConstants.subcommand
    package static let channelDescriptor = StackProcessConstants.channelDescriptor
    package static let tapDescriptor = StackProcessConstants.tapDescriptor

    /// Runs the stack with the `arguments` that follow the subcommand, and returns the exit code.
    package static func run(_ arguments: [String]) -> Int32 {
        guard arguments.count == 2, let datapath = WorkloadConfiguration.Datapath(rawValue: arguments[0]),
            datapath != .auto, let own = IPv4Address(arguments[1])
        else {
            UserSpaceStack.log("invalid arguments \(arguments); expected DATAPATH ADDRESS")
            return 125
        }
        mesh_set_parent_death_signal(SIGKILL)
        signal(SIGPIPE, SIG_IGN)
        mesh_map_large_buffers()
        _ = mesh_close_range(UInt32(tapDescriptor) + 1, .max)
        let tap = TAPDevice(descriptor: tapDescriptor)
        tap.enableOffloads()
        guard let hardware = tap.hardwareAddress else {
            UserSpaceStack.log("can't read the TAP's hardware address: error \(errno)")
            return 125
        }
        let library: SlirpLibrary
        do { library = try SlirpLibrary() } catch {
            UserSpaceStack.log("can't load libslirp: \(error); install the package libslirp0")
            return StackProcessConstants.missingLibraryCode
        }
        guard let (listener, flowsMaximum) = enterSandboxExceptSeccomp(createsListener: datapath == .slirp)
        else {
            return 125
        }
        guard
            let stack = UserSpaceStack(
                library, own: own, hardware: hardware, datapath: datapath, flowsMaximum: flowsMaximum,
                channel: channelDescriptor, tap: tapDescriptor, listener: listener)
        else {
            UserSpaceStack.log("cannot initialize libslirp")
            return 125
        }
        guard mesh_seccomp_user_space_stack(datapath == .slirp ? 1 : 0) == 0 else {
            UserSpaceStack.log("can't filter system calls: error \(errno)")
            return 125
        }
        stack.run()
        return 0
    }

    /// Enters the sandbox, except for the seccomp filter. Returns the listener (-1 if there is none) and the maximum number of
    /// libslirp sockets, or nil after logging a failure.
    package static func enterSandboxExceptSeccomp(createsListener forwards: Bool) -> (
        listener: Int32, flowsMaximum: Int
    )? {
        var limit = rlimit()
        getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit)
        let wanted = Limits.stackFlowsMaximum + Limits.stackDescriptorsSpare
        let descriptors = min(wanted, Int(clamping: limit.rlim_max))
        var listener: Int32 = -1
        var step: UnsafePointer<CChar>?
        let result = mesh_sandbox(
            UInt32(descriptors), forwards ? UserSpaceStack.socketName : nil, &listener, &step)
        // Entering the sandbox changes the user namespace, which may clear the parent-death signal. So set that signal again.
        mesh_set_parent_death_signal(SIGKILL)
        guard result == 0 else {
            let failed = step.map { String(cString: $0) } ?? "enter the sandbox"
            UserSpaceStack.log("can't \(failed): error \(errno)")
            return nil
        }
        guard descriptors > Limits.stackDescriptorsSpare else {
            UserSpaceStack.log(
                "the limit of open files is \(descriptors); raise it above \(Limits.stackDescriptorsSpare)")
            return nil
        }
        return (listener, descriptors - Limits.stackDescriptorsSpare)
    }
}
