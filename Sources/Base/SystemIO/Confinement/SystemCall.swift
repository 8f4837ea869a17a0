// A system call that a process may make, with the reason. Each table of calls is defined next to the code that needs them.
// docs/reference/system-calls.md lists them all, and a test keeps it up to date.
//
// An unlisted call normally fails with EPERM, and the kernel logs it: `dmesg` shows `type=1326 … syscall=N`, and `comm` is the
// thread's name. To allow a call, add a row to the table next to the code that makes it, either in one of `SystemCalls+….swift`
// or in a new table that the process's `Confinement` includes. Allow only the arguments that the code uses. Then run
// DocumentTests with MESH_WRITE_TABLES=1.

import CLinuxShims
import Glibc

package struct SystemCall: Sendable {
    /// A condition on a system call argument. Only the argument's lower 32 bits are compared.
    package struct ArgumentCondition: Sendable {
        let index: Int32
        /// The mask of the bits to compare, and the value that they must have.
        let mask: UInt32
        let value: UInt32

        package static func `is`(_ index: Int32, _ value: Int32) -> ArgumentCondition {
            ArgumentCondition(index: index, mask: .max, value: UInt32(bitPattern: value))
        }
        /// Requires the argument at `index` to have all of `bits` set.
        package static func hasAllBits(_ index: Int32, _ bits: Int32) -> ArgumentCondition {
            ArgumentCondition(index: index, mask: UInt32(bitPattern: bits), value: UInt32(bitPattern: bits))
        }
        /// Requires the argument at `index` to have none of `bits` set.
        package static func hasNoBits(_ index: Int32, _ bits: Int32) -> ArgumentCondition {
            ArgumentCondition(index: index, mask: UInt32(bitPattern: bits), value: 0)
        }
        /// Requires the given socket type, ignoring the SOCK_CLOEXEC and SOCK_NONBLOCK flags.
        package static func socketType(_ type: __socket_type) -> ArgumentCondition {
            let flags = SOCK_CLOEXEC.rawValue | SOCK_NONBLOCK.rawValue
            return ArgumentCondition(index: 1, mask: ~flags, value: type.rawValue)
        }
    }

    package let name: StaticString
    let number: Int32
    let arguments: [ArgumentCondition]
    /// A human-readable description of the allowed arguments.
    package let extent: StaticString?
    package let reason: StaticString

    /// Creates an allowlist entry.
    ///
    /// - Parameters:
    ///   - arguments: at most three conditions, all of which must hold. Several entries for one call are alternatives.
    ///   - extent: a human-readable description of the conditions.
    package init(
        _ name: StaticString, _ number: Int32, _ arguments: ArgumentCondition...,
        only extent: StaticString? = nil,
        because reason: StaticString
    ) {
        self.name = name
        self.number = number
        self.arguments = arguments
        self.extent = extent
        self.reason = reason
    }

    var seccompRule: mesh_syscall_rule {
        var rule = mesh_syscall_rule()
        rule.number = number
        rule.conditions = arguments.count
        withUnsafeMutableBytes(of: &rule.condition) { raw in
            let conditions = raw.bindMemory(to: mesh_syscall_condition.self)
            for (index, argument) in arguments.enumerated() {
                conditions[index] = mesh_syscall_condition(
                    argument: argument.index, mask: argument.mask, value: argument.value)
            }
        }
        return rule
    }
}

/// The namespace for the tables of allowed system calls.
package enum SystemCalls {}
