import SystemIO
import Transport

/// Starts the script process on behalf of the state process, which isn't allowed to start processes itself.
protocol ScriptProcessStarter: AnyObject {
    /// Starts the script process, replacing any that is running.
    ///
    /// - Parameter channel: the process's end of a stream socket. This method doesn't close it.
    func startScriptProcess(channel: CInt) throws(SystemError)
    /// Kills the script process, even if a script is running.
    func killScriptProcess()
}
