{{- $documents := list }}
{{- range regexSplit "(?m)^---$" .Values.text -1 }}
{{- $documents = append $documents (fromYaml .) }}
{{- end }}
documents: {{ compact $documents | toJson }}
