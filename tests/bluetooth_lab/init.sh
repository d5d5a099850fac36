#!/bin/busybox sh
# The first process of a virtual machine. It loads the modules, then runs the commands that
# machine.py sends to the port "shell", and answers each with a line.
/bin/busybox --install -s /bin
mount -t devtmpfs dev /dev && mount -t proc proc /proc && mount -t sysfs sys /sys
for module in /modules/*; do insmod "$module"; done
until [ -e /dev/hvc0 ] && [ "$(cat /sys/class/virtio-ports/*/name | wc -l)" = 3 ]; do sleep 0.2; done
for port in /sys/class/virtio-ports/*; do ln -s "${port##*/}" "/dev/$(cat "$port/name")"; done

attach_controller() {
    btattach --bredr /dev/hvc0 --protocol h4 &
}

start_bluetoothd() {
    socat UNIX-LISTEN:/run/dbus/system_bus_socket OPEN:/dev/dbus & forwarder=$!
    until [ -S /run/dbus/system_bus_socket ]; do sleep 0.2; done
    bluetoothd --nodetach "$@" & daemon=$!
}

stop_bluetoothd() {
    kill "-$1" $daemon
    wait $daemon $forwarder
}

# The next bluetoothd must not read what the bus has sent to the last one.
discard_bus_input() {
    timeout 1 cat /dev/dbus >/dev/null
}

exec 3<>/dev/shell
while read -r command <&3; do
    eval "$command"
    echo done >&3
done
poweroff -f
