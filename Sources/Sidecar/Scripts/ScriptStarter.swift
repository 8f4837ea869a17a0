import SystemIO
import Transport

/// Starts the process that runs scripts, which the state's process may not do itself.
protocol ScriptStarter: AnyObject {
    /// Starts the process, replacing one that runs.
    ///
    /// - Parameter channel: the process's end of a stream socket; the caller closes it.
    func startScripts(channel: CInt) throws(SystemError)
    /// Ends it, whatever it is doing.
    func endScripts()
}
