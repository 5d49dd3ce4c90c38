"""Returns as `argv` the command that logs in to the task's host as Ansible does. It does not connect.

The settings come from the task's own connection, which has expanded the inventory's templates and applied the precedence of variables,
command line and ansible.cfg. The lookup `config` returns variables unexpanded.
"""

from __future__ import annotations

import os
import shlex
from typing import Any

from ansible.constants import config
from ansible.plugins.action import ActionBase
from ansible.plugins.loader import connection_loader

# Like sshd, it joins its arguments and gives them to a shell.
LOCAL_SHELL = ["sh", "-c", 'eval "$*"', "sh"]


def ssh_command(connection: Any) -> list[str]:
    """The options are in the order of Ansible's ssh plugin, because ssh takes the first value that it finds for each."""
    option = connection.get_option
    argv = [option("ssh_executable"), "-o", "BatchMode=yes", *shlex.split(option("ssh_args") or "")]
    if option("host_key_checking") is False:
        argv += ["-o", "StrictHostKeyChecking=no"]
    if option("port") is not None:
        argv += ["-o", f"Port={option('port')}"]
    if key_file := option("private_key_file"):
        argv += ["-o", f'IdentityFile="{os.path.expanduser(key_file)}"']
    if user := option("remote_user"):
        argv += ["-o", f'User="{user}"']
    argv += ["-o", f"ConnectTimeout={option('timeout')}"]
    for name in ("ssh_common_args", "ssh_extra_args"):
        argv += shlex.split(option(name) or "")
    # A terminal would change the bytes of a stream.
    return [*argv, "-T", str(option("host"))]


class ActionModule(ActionBase):  # type: ignore[misc]
    def run(self, tmp: None = None, task_vars: dict[str, Any] | None = None) -> dict[str, Any]:
        result = super().run(tmp, task_vars)
        is_local = self._connection.transport == "local"
        return {**result, "changed": False, "argv": LOCAL_SHELL if is_local else ssh_command(self.ssh_connection(task_vars or {}))}

    def ssh_connection(self, task_vars: dict[str, Any]) -> Any:
        """The task's connection. For another kind, such as paramiko, an ssh connection with the host's variables."""
        if self._connection.transport == "ssh":
            return self._connection
        connection = connection_loader.get("ssh", self._play_context, None)
        names = config.get_plugin_vars("connection", "ssh")
        connection.set_options(var_options={name: self._templar.template(task_vars[name]) for name in names if name in task_vars})
        return connection
