// The system calls of an event loop: epoll, and the signalfd through which a killed runner learns that it has to exit.

import Glibc
import InterceptedCalls

extension SimulatedProcess {
    /// The descriptor of every signalfd. It has no file, since it has to work after the process has lost its files.
    private static let signalDescriptor: Int32 = 1_000
    private static let epollAdd: Int32 = 1

    /// A runner's loop survives failing calls. So a killed runner receives SIGTERM, while all its other calls fail.
    func answerAboutSignals(_ call: InterceptedCall, _ given: CallArguments) -> Int? {
        switch call {
        case .signalfd: return Int(SimulatedProcess.signalDescriptor)
        case .epoll_ctl where given.int(2) == SimulatedProcess.signalDescriptor:
            signalToken = given.pointer(3, to: UInt8.self).map { UInt64(intercepted_event_token($0)) }
            return 0
        case .read where given.int(0) == SimulatedProcess.signalDescriptor:
            guard isKilled, !hasReadSignal else { return -Int(EAGAIN) }
            hasReadSignal = true
            given.buffer(1, count: given[2]).initializeMemory(as: UInt8.self, repeating: 0)
            given.pointer(1)?.pointee = SIGTERM
            return given[2]
        case .syscall where isKilled && given[0] == Int(intercepted_epoll_wait_number):
            return report([signalToken].compactMap { $0 }, given)
        default: return nil
        }
    }

    func answerAboutEvents(_ call: InterceptedCall, _ given: CallArguments) throws(Failure) -> Int? {
        switch call {
        case .epoll_create1: return add(OpenFile())
        case .epoll_ctl:
            let (epoll, target): (OpenFile, OpenFile) = (try file(given.int(0)), try file(given.int(2)))
            epoll.watched.removeAll { $0.file.file == nil || $0.file.file === target }
            if given.int(1) == SimulatedProcess.epollAdd, let event = given.pointer(3, to: UInt8.self) {
                epoll.watched.append((.init(file: target), UInt64(intercepted_event_token(event))))
            }
            return 0
        case .syscall where given[0] == Int(intercepted_epoll_wait_number):
            let epoll: OpenFile = try file(given.int(1))
            wait(milliseconds: Int(given.int(4))) {
                epoll.watched.contains { $0.file.file?.hasInput == true }
            }
            return report(epoll.watched.filter { $0.file.file?.hasInput == true }.map(\.token), given)
        // The runner works without these: it polls its files, and waits for a launcher's own exit.
        case .inotify_init1, .mkfifo: throw Failure(ENOSYS)
        default: return nil
        }
    }

    private func report(_ tokens: [UInt64], _ given: CallArguments) -> Int {
        guard let events = given.pointer(2, to: UInt8.self) else { return -Int(EFAULT) }
        let count: Int = min(tokens.count, Int(given.int(3)))
        for index in 0..<count { intercepted_set_event(events, index, UInt(tokens[index])) }
        return count
    }
}
