{{- /*
Lets the instances of this chart in one release see each other. They share the map .Release, and Helm renders the templates
in deeper directories first.
*/}}
{{- $_ := set .Release "wardlocks" (append (.Release.wardlocks | default list) (pick . "Chart" "Values")) }}
